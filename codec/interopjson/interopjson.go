// Package interopjson is a JSON codec for exchanging messages with .NET and Java services.
//
// It reads quoted numbers, times without a zone, epoch milliseconds, and field names in any
// case, with or without underscores. It writes field names in the peer's convention. In
// other respects it follows transport.JSON.
package interopjson

import (
	"errors"
	"time"
)

// Codec implements transport.Codec. The zero value suits a .NET CAP service that sends
// times with a zone.
type Codec struct {
	// Names is the convention of outgoing struct field names. Map keys, and the output of
	// MarshalJSON methods, are not changed. Defaults to PascalCase.
	Names Naming
	// Zone is the zone of incoming times that have none. Without it, they are an error,
	// except that a plain date is in UTC. .NET's unset DateTime is always the zero time.
	Zone *time.Location
	// EpochUnit is the unit of times that arrive as numbers: time.Millisecond or
	// time.Second. By default they are milliseconds, but a number that looks like seconds
	// (of the years 2001 to 2100) is an error.
	EpochUnit time.Duration
	// TimeSpans writes a time.Duration as .NET's TimeSpan and TimeOnly, such as "01:30:00", instead
	// of a number of nanoseconds. Both forms are always read.
	TimeSpans bool
}

// Naming is a convention for field names.
type Naming int

const (
	// PascalCase writes OrderID and order_id as OrderId, for .NET. A json tag that starts
	// with a capital letter is used as it is.
	PascalCase Naming = iota
	// CamelCase writes OrderID as orderId, for Java. A json tag that starts with a
	// lower-case letter is used as it is.
	CamelCase
	// Unchanged writes names as encoding/json does.
	Unchanged
)

// Validate reports an invalid setting.
func (c Codec) Validate() error {
	switch {
	case c.Names < PascalCase || c.Names > Unchanged:
		return errors.New("interopjson: Names must be PascalCase, CamelCase or Unchanged")
	case c.EpochUnit != 0 && c.EpochUnit != time.Millisecond && c.EpochUnit != time.Second:
		return errors.New("interopjson: EpochUnit must be time.Millisecond or time.Second")
	}
	return nil
}
