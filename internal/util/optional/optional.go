// Package optional implements storage.As and transport.As.
package optional

// As returns the first I among v and the values that unwrap yields in turn. A value can also provide
// one through a method As(any) bool, as in errors.As. unwrap returns nil at the end of the chain.
func As[I any](v any, unwrap func(any) any) (found I, ok bool) {
	for ; v != nil; v = unwrap(v) {
		if found, ok = v.(I); ok {
			return found, true
		}
		if provider, ok := v.(interface{ As(target any) bool }); ok {
			if target := new(I); provider.As(target) {
				return *target, true
			}
		}
	}
	return found, false
}
