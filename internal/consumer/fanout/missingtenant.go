package fanout

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/storage"
)

// missingTenantInterval is longer than that of the polls, because the lookup only improves an error.
const missingTenantInterval = 250 * time.Millisecond

// missingTenantError is ErrNoReply for a reply that is withheld, because nothing shows whose it is.
type missingTenantError struct{ header tenant.Header }

func (e missingTenantError) Error() string {
	return fmt.Sprintf("a reply without this tenant has arrived, and the outbox had no request of this tenant to match it; "+
		"let the responder copy the header %s (Options.TenantHeader), or keep sent rows for longer (Options.SucceedMessageExpiredAfter)", string(e.header))
}

func (missingTenantError) Unwrap() error { return ErrNoReply }

// findMissingTenants marks the waiters with a tenant whose reply has been announced without one. A
// lookup at the end of their wait would make them miss their deadline.
func (r *Replies) findMissingTenants(ctx context.Context) error {
	unmarked := map[string][]*waiters{}
	r.mu.Lock()
	for _, w := range r.waiting {
		if w.nameWithoutTenant != "" && !w.arrivedWithoutTenant {
			unmarked[w.nameWithoutTenant] = append(unmarked[w.nameWithoutTenant], w)
		}
	}
	r.mu.Unlock()
	for names := range slices.Chunk(slices.Collect(maps.Keys(unmarked)), storage.MaxEntryNames) {
		entries, err := r.tables.find(ctx, replyKind, names)
		if err != nil {
			return err
		}
		r.mu.Lock()
		for _, e := range entries {
			for _, w := range unmarked[e.Name] {
				w.arrivedWithoutTenant = true
			}
		}
		r.mu.Unlock()
	}
	return nil
}
