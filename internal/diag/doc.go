// Package diag groups logging, advice and safe errors. It has no code of its own.
//
// This group may import the groups message, util and address, and no public package.
package diag
