package operator

import (
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata"
)

// reportGrace is how late a report may be.
const reportGrace = 2 * metadata.SyncInterval

// isOverdue compares the instance's clock with the reader's, so Operator.Instances also checks the leases.
func (in Instance) isOverdue() bool {
	interval := metadata.DescribeInterval + metadata.SyncInterval // it is renewed at the first tick after that
	if in.RunningCount > 0 {
		interval = metadata.SyncInterval
	}
	return !in.ReportedAt.IsZero() && time.Since(in.ReportedAt) >= interval+reportGrace
}

// silence removes what was true only at the time of the report.
func (in *Instance) silence() {
	in.Silent = true
	in.Running = nil
	in.RunningCount = 0
	in.RunningRows = nil
	in.States = nil
	in.Problems = nil
	in.Notes = in.Settings
	in.Blockages = nil
	in.BrokerDown = time.Time{}
	in.BrokerError = ""
	in.Unroutable = nil
}

// WithoutSilent returns the instances that are not Silent.
func WithoutSilent(instances []Instance) []Instance {
	return slices.DeleteFunc(slices.Clone(instances), func(in Instance) bool { return in.Silent })
}
