package bustest_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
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
		for _, q := range []operator.Search{{}, {Text: "a\x00"}, {Text: strings.Repeat("a", 1001)}, {Text: "a", After: "%"}} {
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
	inShop(t, func(s *shop) {
		s.start("orders")
		for range 45 {
			s.place(order{Note: "gift"})
		}
		seen := map[string]int{}
		for q := (operator.Search{Text: "gift"}); ; {
			found, err := s.services.Search(s.Context(), q)
			must(s.T, err)
			for _, m := range found.Messages {
				if seen[m.ID]++; seen[m.ID] > 1 {
					s.Fatalf("%s was found twice", m.ID)
				}
			}
			if q.After = found.Next; q.After == "" {
				break
			}
		}
		if len(seen) != 45 {
			s.Errorf("found %d of 45", len(seen))
		}
	})
}
