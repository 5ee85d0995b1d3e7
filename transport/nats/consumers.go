package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// request calls the JetStream API for fields that nats.go does not return.
func request(ctx context.Context, js jetstream.JetStream, subject string, body []byte, response any) error {
	msg, err := js.Conn().RequestWithContext(ctx, jetstream.DefaultAPIPrefix+subject, body)
	if err != nil {
		return err
	}
	var failure struct {
		Error *jetstream.APIError `json:"error"`
	}
	if err := json.Unmarshal(msg.Data, &failure); err != nil {
		return err
	}
	if failure.Error != nil {
		return failure.Error
	}
	return json.Unmarshal(msg.Data, response)
}

// askUntilAnswered repeats a read each second, because a cluster leaves it unanswered while a new stream or consumer has
// no leader. It takes the first answer to any request, because the link may merely be slow.
func askUntilAnswered[T any](ctx context.Context, ask func(context.Context) (T, error)) (T, error) {
	type answer struct {
		value T
		err   error
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first := make(chan answer, 1)
	for {
		requests.Go(func() {
			value, err := ask(ctx)
			select {
			case first <- answer{value, err}:
			default:
			}
		})
		select {
		case a := <-first:
			return a.value, a.err
		case <-time.After(time.Second):
		}
	}
}

// allConsumers fails if the list is incomplete. The server leaves out consumers whose node does
// not answer, and pages shift when a consumer is created or deleted.
func allConsumers(ctx context.Context, js jetstream.JetStream, stream string) (map[string]*jetstream.ConsumerInfo, error) {
	all := map[string]*jetstream.ConsumerInfo{}
	for offset := 0; ; {
		var page struct {
			Total     int                       `json:"total"`
			Consumers []*jetstream.ConsumerInfo `json:"consumers"`
			Missing   []string                  `json:"missing"`
			Offline   map[string]string         `json:"offline"`
		}
		if err := request(ctx, js, "CONSUMER.LIST."+stream, fmt.Appendf(nil, `{"offset":%d}`, offset), &page); err != nil {
			return nil, err
		}
		if silent := slices.AppendSeq(page.Missing, maps.Keys(page.Offline)); len(silent) > 0 {
			return nil, fmt.Errorf("consumer %s did not report its position", silent[0])
		}
		known := len(all)
		overlaps := offset == 0 || slices.ContainsFunc(page.Consumers, func(c *jetstream.ConsumerInfo) bool { return all[c.Name] != nil })
		for _, c := range page.Consumers {
			all[c.Name] = c
		}
		offset += len(page.Consumers)
		if overlaps && offset >= page.Total {
			return all, nil
		}
		if !overlaps || len(all) == known {
			return nil, errors.New("the list of consumers is incomplete")
		}
		offset-- // a consumer on both pages shows that none lies between them
	}
}

// filtersOf returns a consumer's filters, sorted.
func filtersOf(c *jetstream.ConsumerInfo) []string {
	if len(c.Config.FilterSubjects) == 0 {
		return []string{cmp.Or(c.Config.FilterSubject, ">")}
	}
	return slices.Sorted(slices.Values(c.Config.FilterSubjects))
}
