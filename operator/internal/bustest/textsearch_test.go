package bustest_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// wantMatches takes the matches as service/topic/field, sorted.
func (s *shop) wantMatches(q operator.Search, want ...string) operator.Matches {
	s.Helper()
	found, err := s.services.Search(s.Context(), q)
	must(s.T, err)
	var got []string
	for _, m := range found.Messages {
		if got = append(got, m.Service+"/"+m.Topic+"/"+string(m.Field)); m.Body != nil {
			s.Errorf("a match for %q has its body", q.Text)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		s.Errorf("search for %q: got %q, want %q", q.Text, got, want)
	}
	return found
}

func placed(field string) []string {
	return []string{"billing/order.placed/" + field, "mail/order.placed/" + field, "orders/order.placed/" + field}
}

func TestSearchFindsEveryIdentifier(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
		s.open()
		s.place(order{ID: 12950})
		id := s.place(order{ID: 295}, cap.WithKey(`客户"7`), cap.WithHeader("tenant", "acme"), cap.WithHeader("traceparent", "00-"+trace+"-00f067aa0ba902b7-01"))
		row := s.wantMatches(operator.Search{Text: id}, placed("id")...).Messages[0]
		if found, err := s.services.Search(s.Context(), operator.Search{Text: row.ID}); err != nil || len(found.Messages) == 0 {
			s.Errorf("by row id: %+v, %v", found, err)
		}
		for _, text := range []string{`客户"7`, "acme", trace} {
			s.wantMatches(operator.Search{Text: text}, placed("header")...)
		}
		s.wantMatches(operator.Search{Text: "SUCH addr"}, "shipping/order.paid/error")
		s.wantMatches(operator.Search{Text: "295"}, "billing/order.paid/body", "billing/order.placed/body", "mail/order.paid/body",
			"mail/order.placed/body", "orders/order.placed/body", "shipping/order.paid/body")

		instances, err := s.services[1].Instances(s.Context())
		must(s.T, err)
		for text, kind := range map[string]operator.NameKind{"billing": operator.KindGroup, "order.placed": operator.KindTopic, instances[0].ID: operator.KindInstance} {
			found, err := s.services.Search(s.Context(), operator.Search{Text: text})
			if err != nil || !slices.Contains(found.Names, operator.Name{Service: "billing", Kind: kind, Name: text}) {
				s.Errorf("search for the %s: %+v, %v", kind, found.Names, err)
			}
		}
		for _, q := range []operator.Search{{}, {Text: "a\x00"}, {Text: strings.Repeat("a", 1001)}, {Text: "a", After: "%"}, {Text: "a", After: "a"}, {Text: "a", After: "mail=x"}} {
			if _, err := s.services.Search(s.Context(), q); !errors.Is(err, operator.ErrInvalid) {
				s.Errorf("%.20q: %v", q.Text, err)
			}
		}
	})
}

func TestSearchTellsNothingAboutHiddenBodies(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		s.place(order{ID: 295, Note: "secret"})
		s.wantMatches(operator.Search{Text: "secret", HideBody: func(m *operator.Message) bool { return m.Topic == "order.paid" }}, placed("body")...)
		for range 250 {
			must(s.T, s.buses["orders"].Publish(s.Context(), cap.NoTx, "order.placed", order{ID: 295, Note: "secret"}))
		}
		s.place(order{ID: 295})
		all := func(*operator.Message) bool { return true }
		present, absent := s.wantMatches(operator.Search{Text: "secret", HideBody: all}), s.wantMatches(operator.Search{Text: "public", HideBody: all})
		if present.Next != absent.Next {
			s.Errorf("the cursor depends on hidden bodies: %q and %q", present.Next, absent.Next)
		}
	})
}

func TestSearchContinuesWithOlderMessages(t *testing.T) {
	t.Parallel()
	hideNone := func(*operator.Message) bool { return false }
	for name, c := range map[string]struct {
		lockedAt int // the page for which mail does not answer
		hide     func(*operator.Message) bool
	}{"all answer": {-1, nil}, "locked at first": {0, nil}, "locked later": {1, nil}, "bodies can be hidden": {-1, hideNone}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inShop(t, func(s *shop) {
				s.start("orders")
				s.start("mail", subscribe.To("order.placed", func(context.Context, order) error { return nil }))
				for i := range 45 {
					s.place(order{Note: "gift"}, cap.WithHeader("kind", []string{"gift", "sale"}[i%2]))
				}
				seen := map[string]int{}
				for page, q := 0, (operator.Search{Text: "gift", HideBody: c.hide}); page == 0 || q.After != ""; page++ {
					if s.locked.Store(""); page == c.lockedAt {
						s.locked.Store("mail")
					}
					found, err := s.services.Search(s.Context(), q)
					must(s.T, err)
					for _, m := range found.Messages {
						if seen[m.ID]++; seen[m.ID] > 1 {
							s.Fatalf("%s was found twice", m.ID)
						}
					}
					q.After = found.Next
				}
				if len(seen) != 90 {
					s.Errorf("found %d of 90", len(seen))
				}
			})
		})
	}
}

func TestSearchFindsTextThatJSONEscapes(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		body := json.RawMessage(`{"ID":295,"Note":"AT\u0026T \u5F20\u4E09 \ud83d\ude00 say \"hi\"\nsecond line"}`)
		must(s.T, s.buses["orders"].Publish(s.Context(), cap.NoTx, "order.other", body))
		time.Sleep(time.Second)
		for _, hide := range []func(*operator.Message) bool{nil, func(*operator.Message) bool { return false }} {
			for _, text := range []string{"AT&T", `AT\u0026T`, "张三", "😀", `say "hi"`, "second"} {
				s.wantMatches(operator.Search{Text: text, HideBody: hide}, "mail/order.other/body", "orders/order.other/body")
			}
		}
		s.wantMatches(operator.Search{Text: "AT&T", HideBody: func(*operator.Message) bool { return true }})
	})
}

func TestAShortIDHidesNoOtherMatch(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.start("orders")
		s.start("mail", subscribe.To("order.*", func(context.Context, order) error { return nil }))
		must(s.T, s.queue.InjectTo("mail.v1", &transport.Message{ID: "295", Topic: "order.foreign", Body: []byte("{}")}))
		s.place(order{ID: 295})
		s.wantMatches(operator.Search{Text: "295"}, "mail/order.foreign/id", "mail/order.placed/body", "orders/order.placed/body")
	})
}

func TestSearchFindsTheGroupsOfAStoppedService(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		s.place(order{ID: 295})
		must(s.T, s.buses["shipping"].Stop(s.Context()))
		want := []operator.Name{{Service: "shipping", Kind: operator.KindGroup, Name: "shipping"}}
		if found, err := s.services.Search(s.Context(), operator.Search{Text: "shipping"}); err != nil || !slices.Equal(found.Names, want) {
			s.Errorf("got %+v, %v", found.Names, err)
		}
	})
}
