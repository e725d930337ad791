// This program is a controller with client-go's unmodified leader election and Palisade's transport. Its arguments are its
// identity and the name of its Lease.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"palisade.example/palisade"
)

func main() {
	leases, err := palisade.NewLeaseTransport(palisade.Config{})
	if err != nil {
		log.Fatal(err)
	}
	go func() { <-leases.Lost(); log.Fatal(leases.Err()) }()
	config := &rest.Config{Host: "https://palisade", Transport: leases, Timeout: 5 * time.Second}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  meta.ObjectMeta{Namespace: "default", Name: os.Args[2]},
			Client:     coordination.NewForConfigOrDie(config),
			LockConfig: resourcelock.ResourceLockConfig{Identity: os.Args[1]},
		},
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second, ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { fmt.Println("leads with token", leases.Token()) },
			OnStoppedLeading: func() { fmt.Println("stopped") },
		},
	})
}
