// Command read parses the responses of a newer server with the types that oapi-codegen has generated.
package main

import (
	"encoding/json"
	"log"
	"os"

	"generators/api"
)

// This is typed, so a comparison with a field that is not an int64 does not compile.
const revision int64 = 1798293627000002

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func response[T any](name string) T {
	var value T
	err := json.Unmarshal(must(os.ReadFile("../responses/"+name+".json")), &value)
	return must(value, err)
}

func expect[T comparable](actual, expected T) {
	if actual != expected {
		log.Panicf("expected %v, got %v", expected, actual)
	}
}

func main() {
	problem := response[api.Problem]("problem")
	expect(problem.Code, "future_code")
	expect(problem.Retry, "future_retry")
	expect(*problem.Revision, revision)
	expect(*(*problem.Blockers)[0].Token, revision-1)
	expect[any](problem.AdditionalProperties["future_field"], 7.0)

	acquired := response[api.Acquired]("acquired")
	expect(acquired.Token, revision)
	expect(acquired.Mode, "future_mode")

	frames := response[[]api.EntryFrame]("frames")
	change := must(must(frames[0].AsKnownEntryFrame()).ValueByDiscriminator()).(api.ChangeFrame)
	expect(change.Revision, revision)
	expect(change.Events[0].Op, "future_op")
	expect(must(frames[1].AsUnknownFrame()).Type, "future_frame")
	bye := must(must(frames[2].AsKnownEntryFrame()).ValueByDiscriminator()).(api.ByeFrame)
	expect(bye.Reason, "future_reason")
}
