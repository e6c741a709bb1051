# shellcheck shell=bash disable=SC2154 # steps.sh sets `inputs` and the lists of phases.
# Finds the steps whose inputs a change touches.

# Prints the name of each step in these phases.
step_names() { grep -oP '\w+(?=:\d)' <<<"$*"; }

# with_inputs NAME COMMAND...: runs a git command on the step's inputs. Git expands their wildcards.
with_inputs() {
	local paths
	read -rd '' -a paths <<<"${inputs[$1]:-}"
	"${@:2}" -- "${paths[@]}"
}

# Lists the tracked and the new files.
list_files() { git ls-files --cached --others --exclude-standard "$@"; }

# A step with a misspelled input would never run, and one that depends on all files could never be skipped.
check_inputs() {
	local name files all
	all=$(list_files -- .)
	for name in $(step_names "${release[@]}" "${on_change[@]}"); do
		if ! files=$(with_inputs "$name" list_files --error-unmatch); then
			echo "error: an input of the step '$name' does not exist; correct it in .ci/steps.sh" >&2
			return 1
		fi
		if [ "$files" = "$all" ]; then
			echo "error: the step '$name' must name its inputs in .ci/steps.sh, and they cannot be all files" >&2
			return 1
		fi
	done
}

# needed_steps [BASE]: prints the steps after the gate whose inputs have changed since the working tree branched from BASE.
needed_steps() {
	local base=${1:-$(awk 'END { print $2 }' tests/releases/table.txt)} fork name changed
	if ! fork=$(git merge-base "$base" HEAD); then
		echo "error: cannot compare with '$base'; name a commit, and fetch the history of a shallow clone" >&2
		return 1
	fi

	for name in $(step_names "${release[@]}" "${on_change[@]}"); do
		changed=$(with_inputs "$name" git diff --name-only "$fork") || return
		changed+=$(with_inputs "$name" git ls-files --others --exclude-standard) || return
		[ -z "$changed" ] || echo "$name"
	done
}

# select_steps PHASE NAMES: prints the phase with only the steps that NAMES lists, one per line.
select_steps() {
	local word
	for word in $1; do
		if [ "$word" = '|' ] || grep -qxF "${word%:*}" <<<"$2"; then
			printf '%s ' "$word"
		fi
	done
}
