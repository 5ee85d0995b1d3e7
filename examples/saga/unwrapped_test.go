package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/sourcecontextpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

const protobufRemedy = "call protojson"

// These have the fields that protoc-gen-go generates. The module of Protobuf exports no such messages.
type (
	opaqueMessage struct {
		hiddenCents int64 `protobuf:"varint,1,opt,name=cents"` //nolint:unused // only its tag is read
	}
	oneofMessage struct {
		Method interface{ isMethod() } `protobuf_oneof:"method"`
	}
)

// openMessage has the field file_name, which protojson calls fileName.
type openMessage = sourcecontextpb.SourceContext

type wrappedMessage struct{ *openMessage }

func (w wrappedMessage) MarshalJSON() ([]byte, error) { return protojson.Marshal(w.openMessage) }

func (w *wrappedMessage) UnmarshalJSON(text []byte) error {
	w.openMessage = new(openMessage)
	return protojson.Unmarshal(text, w.openMessage)
}

// refusals returns the errors for T in each place that a definition or a participant has for it.
func refusals[T any](t *testing.T) map[string]error {
	t.Helper()
	var zero T
	withAction := func(action saga.Command[int]) error {
		return saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{{Name: "a", Action: action, Timeout: time.Minute}}}.Validate()
	}
	errs := map[string]error{
		"payload": withAction(saga.Send("do-a", func(int) T { return zero })),
		"result":  withAction(saga.Call("do-a", func(int) int { return 0 }, func(*int, T) {})),
		"signal":  withAction(saga.Await[int, T](nil)),
	}
	for name, participant := range map[string]subscribe.Subscription{
		"participant's payload": saga.Participant("do-a", func(context.Context, T) error { return nil }),
		"participant's result":  saga.ParticipantWithResult("do-a", func(context.Context, int) (T, error) { return zero, nil }),
	} {
		synctest.Test(t, func(t *testing.T) {
			opts := captest.New(t).Options()
			opts.Registry = &subscribe.Registry{}
			opts.Subscriptions = []subscribe.Subscription{participant}
			bus, err := cap.New(opts)
			if err != nil {
				t.Fatal(err)
			}
			errs[name] = bus.Start(t.Context())
			if err := bus.Stop(t.Context()); err != nil {
				t.Fatal(err)
			}
		})
	}
	return errs
}

func TestProtobufThatJSONCannotFillIsRefused(t *testing.T) {
	t.Parallel()
	for name, errs := range map[string]map[string]error{
		"opaque":   refusals[*opaqueMessage](t),
		"oneof":    refusals[*oneofMessage](t),
		"nested":   refusals[struct{ Lines []*opaqueMessage }](t),
		"embedded": refusals[struct{ opaqueMessage }](t),
		"open":     {"data": saga.Definition[struct{ Order *openMessage }]{Name: "order"}.Validate()},
	} {
		for place, err := range errs {
			if !strings.Contains(fmt.Sprint(err), protobufRemedy) {
				t.Errorf("%s, as the %s: got %v", name, place, err)
			}
		}
	}
	for name, errs := range map[string]map[string]error{
		"open":                   refusals[*openMessage](t),
		"wrapped":                refusals[wrappedMessage](t),
		"a oneof with its codec": refusals[*structpb.Value](t),
	} {
		for place, err := range errs {
			if err != nil {
				t.Errorf("%s, as the %s: %v", name, place, err)
			}
		}
	}
}

type fileNamer interface{ GetFileName() string }

// exchange sends a value as a payload and as a result, which are both received as R. It returns
// the file names that have arrived, and the saga's errors.
func exchange[R fileNamer, S any](t *testing.T, sent S) (arrived []string, problems string) {
	t.Helper()
	def := saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{
		{Name: "a", Action: saga.Send("do-a", func(int) S { return sent })},
		{Name: "b", WithPrevious: true, Action: saga.Call("do-b", func(int) int { return 0 }, func(_ *int, r R) {
			if r.GetFileName() == "" {
				t.Error("the result is empty")
			}
		})},
	}}
	synctest.Test(t, func(t *testing.T) {
		bus := captest.New(t, def.Coordinator(),
			saga.Participant("do-a", func(_ context.Context, r R) error {
				arrived = append(arrived, r.GetFileName())
				return nil
			}),
			saga.ParticipantWithResult("do-b", func(context.Context, int) (S, error) { return sent, nil }))
		if _, err := def.Start(t.Context(), bus, cap.NoTx, "1", 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		state, err := def.Get(t.Context(), bus, "1")
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range state.Steps {
			problems += step.Calls[0].Error
		}
	})
	return arrived, problems
}

func TestProtobufWrappedOnOneSideLosesNoField(t *testing.T) {
	t.Parallel()
	message := &openMessage{FileName: "lamp"}
	if arrived, problems := exchange[*openMessage](t, wrappedMessage{message}); len(arrived) != 0 || strings.Count(problems, protobufRemedy) != 2 {
		t.Errorf("wrapped by the sender: %q has arrived, with the errors %q", arrived, problems)
	}
	if arrived, problems := exchange[wrappedMessage](t, message); fmt.Sprint(arrived) != "[lamp]" || problems != "" {
		t.Errorf("wrapped by the receiver: %q has arrived, with the errors %q", arrived, problems)
	}
	if arrived, problems := exchange[*openMessage](t, message); fmt.Sprint(arrived) != "[lamp]" || problems != "" {
		t.Errorf("not wrapped: %q has arrived, with the errors %q", arrived, problems)
	}
}
