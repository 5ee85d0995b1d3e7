// Package hidden lets a public type carry a value that only the library's packages can reach.
package hidden

// Field is embedded under an unexported alias, so it adds nothing to the public API.
type Field[T any] struct{ value T }

func (f *Field[T]) pointer() *T { return &f.value }

// Owner is a pointer to a struct that embeds a Field.
type Owner[T any] interface{ pointer() *T }

// Of returns the value in the Field that owner embeds.
func Of[T any](owner Owner[T]) *T { return owner.pointer() }
