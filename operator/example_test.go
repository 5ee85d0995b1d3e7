package operator_test

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
)

// A repair script lists a group's failures by cause, and retries those of one cause.
func ExampleOperator_RetryMatching() {
	ctx := context.Background()
	// Open the service's database instead. Inside the service, call Bus.Operator.
	op, err := operator.New(memstore.New(memstore.Config{}), operator.Config{})
	if err != nil {
		panic(err)
	}

	filter := operator.Filter{Box: operator.Received, Group: "billing"}
	failures, err := op.Failures(ctx, filter)
	if err != nil {
		panic(err)
	}
	for _, f := range failures.Groups {
		fmt.Println(f.Count, f.Topic, f.Cause)
	}

	filter.ErrorText = "no such host"
	result, err := op.As("repair-script").RetryMatching(ctx, filter, operator.Bulk{})
	if err != nil {
		panic(err)
	}
	fmt.Println("retried:", result.Done, "refused:", result.Refused)
	// Output: retried: 0 refused: 0
}

// A pause holds on every instance until Resume, and the audit log records who asked for it.
func ExampleOperator_Pause() {
	ctx := context.Background()
	op, err := operator.New(memstore.New(memstore.Config{}), operator.Config{})
	if err != nil {
		panic(err)
	}
	op = op.As("on-call")

	// Force accepts a group that has neither messages nor a running instance.
	if _, err := op.Pause(ctx, "billing", operator.PauseOptions{Reason: "gateway maintenance", Force: true}); err != nil {
		panic(err)
	}
	stats, err := op.Stats(ctx)
	if err != nil {
		panic(err)
	}
	for _, g := range stats.Groups {
		if g.Pause != nil {
			fmt.Printf("%s is paused by %s: %s\n", g.Name, g.Pause.Actor, g.Pause.Reason)
		}
	}
	if _, err := op.Resume(ctx, "billing"); err != nil {
		panic(err)
	}
	// Output: billing is paused by on-call: gateway maintenance
}
