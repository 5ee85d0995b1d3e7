package browser

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAnEditChangesOnlyWhatWasTyped(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	const body = "\n{\r\n\t\"account\": \"wrong\",\n\t\"id\": 9223372036854775807,\r\t\"sum\": 0.10,\r\n" +
		"\t\"note\": \"</textarea><b>&amp; Zoë 订单 😀 e\u0301 \u00a0\u0085\u2028\\u00e9 + \u202e\",\n\t\"currency\": \"EUT\"\r\n}\n"
	var handled harness.Journal
	queue := memqueue.New(memqueue.Config{})
	bus := harness.StartBus(t, harness.NewStore(t, "sqlite"), queue, harness.WithSubscriptions(
		subscribe.To("payment", func(ctx context.Context, m *cap.Message) error {
			if string(m.Body) == body {
				return subscribe.Reject(errors.New("no such account"))
			}
			return handled.Handle(ctx, string(m.Body))
		}, subscribe.Group("billing"))))
	harness.Must(t, errors.Join(queue.Send(t.Context(), []*transport.Message{{ID: "p-1", Topic: "payment", Body: []byte(body)}})...))
	harness.WantNote(t, bus, "failed permanently")
	base, _ := serve(t, dashboard.Config{Bus: bus, AllowEdit: true})
	b := openBrowser(t, base)
	replace := func(from, to string) { b.MustElement("textarea").MustSelectText(from).MustInput(to) }
	b.visit("message?box=received&id=p-1")
	b.follow("main a", "Edit and retry")
	b.follow("main button", "Show the difference")
	b.see("main .notice", "the body is unchanged")
	replace(`"EUT"`, "EUR")
	b.follow("main button", "Show the difference")
	b.see("main .notice", "must be JSON")
	b.inspect("edit")
	replace("EUR", `"EUR"`)
	b.follow("main button", "Show the difference")
	b.follow("main button", "Continue editing")
	replace("wrong", "账户")
	b.Keyboard.MustType(input.Slash, input.Digit7) // elsewhere, a slash goes to the search field
	b.follow("main button", "Show the difference")
	b.see("#diff del", "wrong,EUT")
	b.see("#diff ins", "账户/7,EUR")
	b.inspect("edit-difference")
	b.leave(func() { b.MustEval(`() => history.back()`) })
	if text := b.MustElement("textarea").MustProperty("value").Str(); !strings.Contains(text, "账户/7") {
		t.Fatalf("the browser's Back has lost the edit: %q", text)
	}
	b.follow("main button", "Show the difference")
	b.follow("main button", "Confirm")
	b.see("#edited", "An operator has edited")
	handled.Wait(t, 1)
	handled.Exactly(t, []string{strings.NewReplacer("wrong", "账户/7", "EUT", "EUR").Replace(body)})
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "payment", 1, cap.WithDueAt(time.Now().Add(-time.Hour)), cap.WithLifetime(time.Minute)))
	b.visit("")
	b.see("#expired strong", "1")
	b.inspect("overview-expired")
}
