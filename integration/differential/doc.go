// Package differential gives the same random calls to each SQL storage and to
// storage/memstore, on which the engine is tested, and compares the results.
package differential
