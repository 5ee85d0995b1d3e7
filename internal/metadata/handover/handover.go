// Package handover passes a note from an elected instance to its successors. It is apart from package
// election so that transports do not depend on storage.
package handover

import "context"

// Note is a stored value that outlasts the instance that wrote it. It is empty at first.
type Note interface {
	Read(ctx context.Context) ([]byte, error)
	Write(ctx context.Context, value []byte) error
}

type key struct{}

// With returns a context that carries the note.
func With(ctx context.Context, note Note) context.Context { return context.WithValue(ctx, key{}, note) }

// From returns the note of the election that ctx belongs to, or nil.
func From(ctx context.Context) Note {
	note, _ := ctx.Value(key{}).(Note)
	return note
}
