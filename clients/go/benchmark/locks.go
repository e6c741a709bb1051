package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	coracle "coracle.invalid/client"
)

// lockRate compares uncontended cycles of one goroutine, with a session per cycle and with one shared session.
func lockRate(ctx context.Context, client *coracle.Client) error {
	peer, stop, err := startEtcd(ctx)
	if err != nil {
		return err
	}
	defer stop()
	coracleCycle := func(options ...coracle.Option) error {
		return client.Lock("cycle").Run(ctx, func(context.Context, coracle.Fence) error { return nil }, options...)
	}
	etcdCycle := func(session *concurrency.Session) error {
		mutex := concurrency.NewMutex(session, "cycle")
		return errors.Join(mutex.Lock(ctx), mutex.Unlock(ctx))
	}
	names := [2]string{"Coracle", "etcd"}

	err = compare("Lock cycles, a session each", "/s", names, [2]func() (float64, error){
		rate(func() error { return coracleCycle() }),
		rate(func() error {
			session, err := concurrency.NewSession(peer, concurrency.WithTTL(15))
			if err != nil {
				return err
			}
			return errors.Join(etcdCycle(session), session.Close())
		}),
	})
	if err != nil {
		return err
	}
	session, err := client.Session(ctx, 0)
	if err != nil {
		return err
	}
	defer session.Close(ctx)
	lease, err := concurrency.NewSession(peer, concurrency.WithTTL(15))
	if err != nil {
		return err
	}
	defer lease.Close()
	return compare("Lock cycles, one session", "/s", names, [2]func() (float64, error){
		rate(func() error { return coracleCycle(coracle.InSession(session)) }),
		rate(func() error { return etcdCycle(lease) }),
	})
}

func rate(cycle func() error) func() (float64, error) {
	return func() (float64, error) {
		started, cycles := time.Now(), 0.0
		for ; time.Since(started) < 700*time.Millisecond; cycles++ {
			if err := cycle(); err != nil {
				return 0, err
			}
		}
		return cycles / time.Since(started).Seconds(), nil
	}
}

func startEtcd(ctx context.Context) (client *etcd.Client, stop func(), err error) {
	var urls [2]string
	var listeners [2]net.Listener
	for i := range listeners {
		if listeners[i], err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return nil, nil, err
		}
		urls[i] = "http://" + listeners[i].Addr().String()
	}
	if err := errors.Join(listeners[0].Close(), listeners[1].Close()); err != nil {
		return nil, nil, err
	}
	if client, err = etcd.New(etcd.Config{Endpoints: urls[:1], Logger: zap.NewNop()}); err != nil {
		return nil, nil, err
	}
	directory, err := os.MkdirTemp("", "etcd")
	if err != nil {
		return nil, nil, err
	}
	server := exec.Command(os.Getenv("CORACLE_ETCD_BIN"), "--data-dir", directory, "--log-level", "error",
		"--listen-client-urls", urls[0], "--advertise-client-urls", urls[0], "--listen-peer-urls", urls[1],
		"--initial-advertise-peer-urls", urls[1], "--initial-cluster", "default="+urls[1])
	if err := server.Start(); err != nil {
		return nil, nil, errors.Join(err, os.Remove(directory))
	}
	stop = func() {
		client.Close()
		server.Process.Kill()
		server.Wait()
		os.RemoveAll(directory)
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if _, err := client.Get(ctx, "ready"); err != nil {
		stop()
		return nil, nil, fmt.Errorf("etcd did not start: %w", err)
	}
	return client, stop, nil
}
