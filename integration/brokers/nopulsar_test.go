//go:build !pulsar

package brokers

// The Pulsar client takes minutes to build, so only the full tier links it.

func pulsarLayouts() []layout                   { return nil }
func pulsarFixtures() []fixture                 { return nil }
func pulsarMatrix() []matrixTransport           { return nil }
func addPulsarOfCAP(map[string]func() closable) {}
func stopPulsar()                               {}
