package storage

// BlockedKeys is the result of Inspector.BlockedKeys.
type BlockedKeys struct {
	Keys []BlockedKey // in the order of their heads' seq
	// Total is the number of all blocked keys among the examined rows.
	Total int
	// Partial means that not all rows were examined. Keys may then be missing, and Waiting may be too low.
	Partial bool
}

// BlockedKey is an ordering key whose head has failed or is not due, and has unfinished rows behind it.
type BlockedKey struct {
	Head    ID
	Waiting int // rows behind the head
}
