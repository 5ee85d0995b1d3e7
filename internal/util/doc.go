// Package util groups small helpers that know nothing of messages. It has no code of its own.
//
// This group may import only address.
package util
