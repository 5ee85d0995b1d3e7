package startctx

import (
	"context"
	"errors"
	"testing"
)

type name string

func TestApplyHasTheValuesOfTheStartAndTheEndOfTheStatement(t *testing.T) {
	t.Parallel()
	start, endStart := context.WithCancel(context.WithValue(t.Context(), name("role"), "bus"))
	statement, endStatement := context.WithCancel(context.WithValue(Mark(context.WithoutCancel(start)), name("tenant"), "acme"))
	defer endStatement()
	endStart()

	values := Of(statement)
	ctx, cancel := context.WithCancel(values.Apply(statement))
	defer cancel()
	if role, tenant := ctx.Value(name("role")), ctx.Value(name("tenant")); role != "bus" || tenant != nil {
		t.Errorf("the role is %v and the tenant %v, want only the role", role, tenant)
	}
	if Of(ctx) != values || Of(Mark(ctx)) == values || Of(start) != nil {
		t.Error("Of does not identify the start")
	}
	if err := ctx.Err(); err != nil {
		t.Fatalf("the context has ended with the start: %v", err)
	}
	endStatement()
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("the cause is %v", err)
	}
}
