# shellcheck shell=bash disable=SC2154 # .ci/run sets `logs`, and steps.sh sets `inputs` and `never_skipped`.
# Records for which inputs each step has passed, so that `.ci/run --release` and `--full` can skip it.

# Prints a hash of the step's files as they are in the working tree, of the compiler, and of the variables that tests read.
# The gate's steps name no inputs, because they check the whole tree.
fingerprint() { # NAME
	local index=$PWD/$logs/$1.index
	{
		GIT_INDEX_FILE=$index git read-tree --reset HEAD &&
			GIT_INDEX_FILE=$index git add --all &&
			GIT_INDEX_FILE=$index git ls-files --stage .ci &&
			GIT_INDEX_FILE=$index with_inputs "$1" git ls-files --stage &&
			rustc --version &&
			env | awk '/^(CORACLE_|PROPTEST_|RUSTFLAGS=)/' | sort
	} | git hash-object --stdin
}

current_commit() { git describe --always --dirty --abbrev=8 --exclude '*'; }

# FINGERPRINT is from before the step. If the files have changed since, it is unknown which of them were checked.
record_pass() { # NAME FINGERPRINT SECONDS
	local now
	if [ "$1" != "${never_skipped:-}" ] && now=$(fingerprint "$1") && [ "$now" = "$2" ]; then
		echo "$2 $3 $(current_commit)" >"$logs/$1.passed"
	fi
}

forget_pass() { rm -f "$logs/$1.passed"; } # NAME

# Prints the duration and the commit of the step's last run, if that passed for the same inputs.
earlier_pass() { # NAME
	local recorded run
	[ -f "$logs/$1.passed" ] && read -r recorded run <"$logs/$1.passed" && [ "$recorded" = "$(fingerprint "$1")" ] && echo "$run"
}
