// Package consumer is the inbox engine. It receives deliveries, stores and
// acknowledges them, runs their handlers and records the outcomes.
//
// Whatever decides when and how a received message runs belongs in this group. It may import the contracts,
// the codecs without dependencies, and the groups from schedule downwards in docs/internals/architecture.md.
package consumer
