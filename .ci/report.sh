# shellcheck shell=bash
# Prints the summary at the end of .ci/run. Its last 40 lines say what failed and how to repeat it.

# Names the Rust tests that the harness reported as slow, and that never ended.
unfinished_tests() { # LOG
	awk '/^test .* has been running for over/ { slow[$2] } /^test .* \.\.\. / { delete slow[$2] }
		END { for (name in slow) print "did not finish: " name }' "$1"
}

# excerpt PREFIX RESULT LINES: prints what best explains a failure, from the step's files PREFIX.*.
excerpt() {
	local errors='panicked at|^ *--- FAIL|^panic: |^E  |^error|: error|^\[ERROR|^ *✖|^BROKEN|^Diff in|SKIPPED'
	if [ "$2" = FAILED ]; then
		grep -aE '^test .* \.\.\. FAILED' "$1.log"
		grep -aE -A 2 --no-group-separator "$errors" "$1.log"
		tail -n $(($3 * 2 / 3)) "$1.log"
	else
		unfinished_tests "$1.log"
		tail -n 3 "$1.processes"
		tail -n 5 "$1.log"
	fi | awk 'NF && !seen[$0]++' | cut -c 1-300 | head -n "$3"
}

# report FOLDER PLANNED 'NAME RESULT SECONDS [COMMIT]'...: PLANNED is the number of steps, including those that did not run.
# COMMIT marks the result of an earlier run.
report() {
	local folder=$1 planned=$2 row name result seconds commit files=(/dev/null) failed=() passed broken
	shift 2
	for row; do files+=("$folder/${row%% *}.log"); done
	echo
	sed -n 's/^test \(.*\) \.\.\. .* <\([0-9.]*\)s>$/\2 \1/p' "${files[@]}" | sort -rn |
		sed -n -e '1i === slowest tests, in seconds' -e 1,10p
	echo "=== summary of $(current_commit)"
	for row; do
		read -r name result seconds commit <<<"$row"
		printf '%-23s %-11s %5d s%s\n' "$name" "$result" "$seconds" "${commit:+  (same inputs as at $commit)}"
		[ "$result" = ok ] || failed+=("$row")
	done
	grep -ah '^NOT CHECKED' "${files[@]}"
	for row in "${failed[@]}"; do
		read -r name result seconds <<<"$row"
		echo "--- $name: $result after $seconds s; its log is $folder/$name.log"
		excerpt "$folder/$name" "$result" $((${#failed[@]} < 36 ? 36 / ${#failed[@]} - 1 : 0))
	done
	[ ${#failed[@]} -eq 0 ] || echo "To repeat: .ci/run ${failed[*]%% *}"
	echo "${#failed[@]} of $planned steps failed and $((planned - $#)) did not run, in $((SECONDS / 60)) min $((SECONDS % 60)) s"
	read -r passed broken < <(awk '/^test result: / { p += $4; f += $6 } END { print p + 0, f + 0 }' "${files[@]}")
	echo "$passed passed, $((broken > ${#failed[@]} ? broken : ${#failed[@]})) failed"
}
