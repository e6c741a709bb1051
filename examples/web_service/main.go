// Command web_service restarts a web service under load, and checks that no request is lost.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	id := flag.String("serve", "", "run one instance with this `ID` against CORACLE_URL, until SIGTERM or the end of stdin")
	abrupt := flag.Bool("abrupt", false, "kill the old instances instead of draining them, which loses requests")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if *id != "" {
		// An instance must not outlive the process that started it.
		go func() {
			io.Copy(io.Discard, os.Stdin)
			stop()
		}()
		if err := serve(ctx, *id); err != nil {
			log.Fatal(*id, ": ", err)
		}
		return
	}
	summary, err := rollingRestart(ctx, *abrupt)
	if err != nil {
		fmt.Println("FAIL", err)
		os.Exit(1)
	}
	fmt.Println("PASS", summary)
}
