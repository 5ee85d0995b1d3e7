package transport

import "context"

type notesKey struct{}

// ContextWithSenderNotes gives Send the notes that all instances of the publisher share. A bus keeps them in its database.
func ContextWithSenderNotes(ctx context.Context, notes func(name string) Note) context.Context {
	return context.WithValue(ctx, notesKey{}, notes)
}

// SenderNote returns the publisher's note of a name, or nil if the caller of Send keeps none. The last write counts.
// All transports share the names, so begin each with Traits.Name. Notes that are comparable are equal if they have
// the same publisher and name.
func SenderNote(ctx context.Context, name string) Note {
	notes, _ := ctx.Value(notesKey{}).(func(string) Note)
	if notes == nil {
		return nil
	}
	return notes(name)
}
