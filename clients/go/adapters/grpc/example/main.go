// This example calls a gRPC service by its name, while one of its servers replaces another.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"

	coracle "coracle.invalid/client"
	coraclegrpc "coracle.invalid/client/adapters/grpc"
)

func main() {
	client, err := coracle.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	err = run(ctx, client)
	cancel()
	client.Close()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, client *coracle.Client) error {
	conn, err := grpc.NewClient("coracle:///web",
		grpc.WithResolvers(coraclegrpc.NewBuilder(client)),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig":[{"round_robin":{}}]}`),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()

	stopOld, err := serve(ctx, client)
	if err != nil {
		return err
	}
	if err := call(ctx, conn); err != nil {
		return err
	}
	stopNew, err := serve(ctx, client)
	if err != nil {
		return err
	}
	if err := stopOld(); err != nil {
		return err
	}
	if err := call(ctx, conn); err != nil {
		return err
	}
	conn.Close()
	return stopNew()
}

// serve starts a server, and registers it once its port is listening.
func serve(ctx context.Context, client *coracle.Client) (stop func() error, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener)

	me := coracle.Instance{Address: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
	registration, err := client.Service("web").Register(ctx, me)
	if err != nil {
		server.Stop()
		return nil, err
	}
	return func() error {
		defer server.GracefulStop()
		return registration.Deregister(ctx) // waits a second, so that callers move away before the port closes
	}, nil
}

func call(ctx context.Context, conn *grpc.ClientConn) error {
	var server peer.Peer
	response, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true), grpc.Peer(&server))
	if err == nil {
		fmt.Println(server.Addr, "is", response.Status)
	}
	return err
}
