// Package message groups the ids, headers, bodies and types of messages. It has no code of its own.
//
// This group may import transport, the codecs without dependencies, and the groups util and address.
package message
