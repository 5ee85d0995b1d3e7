//go:build !pulsar

package torture

// The Pulsar client takes minutes to build, so only the full tier links it.
func pulsarBrokers() []broker { return nil }
