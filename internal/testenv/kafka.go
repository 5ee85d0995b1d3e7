package testenv

// Kafka is an optional server that runs only in a container, so Kinds does not list it.
// Without it, tests use a simulator.
func Kafka() Kind {
	return Kind{
		Name:     "Kafka",
		Variable: "GOCAP_KAFKA_BROKERS",
		Default:  "127.0.0.1:9092",
		service:  "kafka",
		dsn:      func(addr string) string { return addr },
		config:   options(""),
	}
}
