package repositories

import (
	"context"
	"fmt"
	"testing"

	"github.com/capbus/gocap/examples/longjob"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/subscribe"
)

func TestLongJobReportsProgressAndBlocksNoMigration(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.AutoMigrate(&longjob.Import{}, &longjob.Line{}, &longjob.Progress{}))
		results := make(chan error, 3)
		importer := longjob.Importer{DB: s.gorm, Fetch: func(ctx context.Context, page int) (string, error) {
			select {
			case err := <-results:
				return fmt.Sprint("page ", page), err
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}}
		s.start(harness.Subscribe(longjob.Topic, importer.Run))
		op, err := s.bus.Operator()
		harness.Must(s.T, err)
		await := func(id string, want longjob.Status) {
			testwait.Eventually(s.T, fmt.Sprintf("the status is %+v", want), func() bool {
				got, err := importer.Status(s.Context(), op, id)
				harness.Must(s.T, err)
				return got == want
			})
		}

		id, err := importer.Request(s.Context(), s.bus, 2)
		harness.Must(s.T, err)
		results <- nil
		await(id, longjob.Status{Fetched: 1, Pages: 2})
		limited, cancel := context.WithTimeout(s.Context(), testwait.Timeout)
		defer cancel()
		harness.Must(s.T, s.gorm.WithContext(limited).Exec("ALTER TABLE imports RENAME TO renamed").Error)
		harness.Must(s.T, s.gorm.WithContext(limited).Exec("ALTER TABLE renamed RENAME TO imports").Error)
		for _, result := range []error{errPlanned, nil, nil} {
			results <- result
		}
		await(id, longjob.Status{Fetched: 2, Pages: 2, Done: true})
		var texts []string
		harness.Must(s.T, s.gorm.Model(&longjob.Line{}).Pluck("text", &texts).Error)
		harness.SameElements(s.T, texts, []string{"page 0", "page 1"})

		id, err = importer.Request(s.Context(), s.bus, 1)
		harness.Must(s.T, err)
		results <- subscribe.Reject(errPlanned)
		await(id, longjob.Status{Pages: 1, Failed: true})
	}, harness.Kinds()...)
}
