package storage

import "context"

// InstanceLister is optional on a Storage. A bus uses it to warn when different
// services share its tables but not its transport.
type InstanceLister interface {
	// Instances returns the instances of a table and version whose lease has neither
	// ended nor expired, as they were given to Join, in any order. An empty version
	// selects all versions.
	Instances(ctx context.Context, b Box, version string) ([]Instance, error)
}
