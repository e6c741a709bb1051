# shellcheck shell=bash
# The build steps that the scripts in this folder share. Each step does nothing if its result is up to date.
# Maven only resolves dependencies and packages, because it takes much longer to start than javac.

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
target=$here/target
# These flags halve the CPU time of a short-lived JVM.
quick=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto)

maven() { MAVEN_OPTS="${quick[*]} ${MAVEN_OPTS:-}" mvn --batch-mode --quiet -Dstyle.color=never "$@" >&2; }

# is_current STAMP INPUT...
is_current() { [ -e "$1" ] && [ -z "$(find "${@:2}" -newer "$1" -print -quit)" ]; }

# compile NAME SOURCE_FOLDER JAVAC_ARGUMENT... compiles into target/NAME.
compile() {
	local output=$target/$1 sources
	mapfile -t sources < <(find "$2" -name '*.java')
	rm -rf "$output" "$output.stamp"
	touch "$output.started"
	javac "${quick[@]/#/-J}" --release 25 -Xlint:all -Werror -d "$output" "${@:3}" "${sources[@]}" >&2
	mv "$output.started" "$output.stamp"
}

# Compiles the library into target/library, and sets $classpath to what a program needs to use it.
build_library() {
	mkdir -p "$target"
	if ! is_current "$target/lib.stamp" "$here/pom.xml"; then
		rm -rf "${target:?}/lib"
		maven --file "$here/pom.xml" dependency:copy-dependencies -DoutputDirectory="$target/lib" -Dmdep.stripVersion
		touch "$target/lib.stamp"
	fi
	is_current "$target/library.stamp" "$here/src/main" "$target/lib.stamp" ||
		compile library "$here/src/main/java" --module-path "$target/lib"
	classpath=$target/library:$target/lib/jackson-core.jar:$target/lib/jspecify.jar
}

# build_program NAME SOURCE_FOLDER [EXTRA_CLASSPATH] compiles a program that uses the library into target/NAME.
build_program() {
	build_library
	is_current "$target/$1.stamp" "$2" "$target/library.stamp" ||
		compile "$1" "$2" -proc:none -Xlint:-path --class-path "$classpath${3:+:$3}"
}

# tool_classpath PROFILE prints the class path of a profile in tools/pom.xml.
tool_classpath() {
	mkdir -p "$target"
	if ! is_current "$target/$1.classpath" "$here/tools/pom.xml"; then
		maven --file "$here/tools/pom.xml" "-P$1" dependency:build-classpath -Dmdep.outputFile="$target/$1.classpath" || return
		touch "$target/$1.classpath"
	fi
	cat "$target/$1.classpath"
}

# publish ARTIFACTS REPOSITORY VERSION copies the output of the package script into a Maven repository, as that version.
publish() {
	local folder=$2/coracle/coracle-client/$3
	mkdir -p "$folder"
	cp "$1"/coracle-client-*[0-9].jar "$folder/coracle-client-$3.jar"
	sed "0,/<version>[^<]*</s//<version>$3</" "$1"/*.pom >"$folder/coracle-client-$3.pom"
}
