package broker

import (
	"slices"

	"github.com/capbus/gocap/transport"
)

// WasDeclared reports whether an earlier process has declared a source with one of its topics.
func WasDeclared(src transport.Source) bool {
	return slices.ContainsFunc(src.Topics, func(topic string) bool { return slices.Contains(src.Declared, topic) })
}
