package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"coracle.invalid/client/coracletest"
)

// rollingRestart replaces three instances one by one while callers keep sending orders.
func rollingRestart(ctx context.Context, abrupt bool) (summary string, err error) {
	node, err := coracletest.New()
	if err != nil {
		return "", err
	}
	defer node.Close()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	program, err := os.Executable()
	if err != nil {
		return "", err
	}
	processes := map[string]*exec.Cmd{}
	defer func() {
		cancel()
		for _, process := range processes {
			process.Wait()
		}
	}()
	start := func(id string) error {
		process := exec.CommandContext(ctx, program, "-serve", id)
		process.Env, process.Stderr = append(os.Environ(), "CORACLE_URL="+node.URL), os.Stderr
		if _, err := process.StdinPipe(); err != nil {
			return err
		}
		processes[id] = process
		return process.Start()
	}

	old, replacements := []string{"old-1", "old-2", "old-3"}, []string{"new-1", "new-2", "new-3"}
	for _, id := range old {
		if err := start(id); err != nil {
			return "", err
		}
	}
	if err := awaitInstances(ctx, node, old); err != nil {
		return "", err
	}
	callers := startLoad(ctx, &http.Client{Transport: node.Client.RoundTripper(nil)})
	defer callers.stop()

	for i, id := range old {
		if err := start(replacements[i]); err != nil {
			return "", err
		}
		if err := callers.awaitServedBy(ctx, id, replacements[i]); err != nil {
			return "", err
		}
		switch {
		case abrupt:
			fmt.Println("killing", id)
			err = processes[id].Process.Kill()
		case i == 0:
			fmt.Println("draining", id, "through the API")
			_, err = node.Client.API().ServicesInstancesDrain(ctx, "web", id, nil)
		default:
			fmt.Println("stopping", id, "with SIGTERM")
			err = processes[id].Process.Signal(syscall.SIGTERM)
		}
		if err != nil {
			return "", err
		}
		if err := processes[id].Wait(); err != nil && !abrupt {
			return "", fmt.Errorf("%s: %w", id, err)
		}
	}

	served, failures := callers.stop()
	if len(failures) > 0 {
		return "", fmt.Errorf("%d of %d requests were lost; the first: %w", len(failures), served+len(failures), failures[0])
	}
	if err := awaitInstances(ctx, node, replacements); err != nil {
		return "", err
	}
	return fmt.Sprintf("all %d requests were served while three instances were replaced", served), nil
}

// awaitInstances waits until exactly the given instances are registered.
func awaitInstances(ctx context.Context, node *coracletest.Server, want []string) error {
	for ; ; time.Sleep(50 * time.Millisecond) {
		instances, err := node.Client.Service("web").Instances(ctx)
		if err != nil {
			return fmt.Errorf("waiting for the instances %v: %w", want, err)
		}
		var ids []string
		for _, instance := range instances {
			ids = append(ids, instance.ID)
		}
		if slices.Sort(ids); slices.Equal(ids, want) {
			return nil
		}
	}
}
