package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// markSpan is how long after HeldFrom the marks of reservations lie. HoldFor gives due times decades later.
const markSpan = year

// Reservation is a set of failed rows that block their ordering keys while an operator decides whether they may run
// again. To the storage, and to every release, a reserved row is a held one whose due time is Mark.
type Reservation struct {
	Box  Box
	Mark time.Time // from NewMark
	Rows []ReservedRow
}

// ReservedRow is a row of a Reservation.
type ReservedRow struct {
	ID ID
	// Key becomes the row's ordering key, which then stays. Only Operator.Reserve reads it.
	Key string
	// ExpiresAt is the expiry that the row gets back. Only Operator.EndReservation reads it.
	ExpiresAt time.Time
}

// NewMark returns a random due time, in whole milliseconds, that tells the rows of one reservation from all others.
func NewMark() time.Time {
	return time.Unix(HeldFrom, 0).Add(rand.N(markSpan).Truncate(time.Millisecond)).UTC() //nolint:gosec // it is no secret
}

func isMark(t time.Time) bool {
	first := time.Unix(HeldFrom, 0)
	return !t.Before(first) && t.Before(first.Add(markSpan))
}

// Reserved reports whether the row is held only for the time of a Reservation.
func (r *Record) Reserved() bool { return r.Held() && isMark(r.Position.DueAt) }

// Validate reports what is wrong with the reservation, apart from its rows.
func (r *Reservation) Validate() error {
	switch {
	case r.Box != Outbox && r.Box != Inbox:
		return fmt.Errorf("reservation: unknown table %s", r.Box)
	case !isMark(r.Mark):
		return errors.New("reservation: Mark must be from NewMark")
	}
	return nil
}

// IDs returns the ids of the rows.
func (r *Reservation) IDs() []ID {
	ids := make([]ID, len(r.Rows))
	for i, row := range r.Rows {
		ids[i] = row.ID
	}
	return ids
}
