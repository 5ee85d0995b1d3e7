package deploy

import (
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// replyTimeout bounds one call to the storage.
const replyTimeout = 10 * time.Second

// Config describes the instance of a Deployer. All fields are required.
type Config struct {
	Storage   storage.Storage
	Transport transport.Transport
	Consumer  *consumer.Consumer
	Log       *slog.Logger
	Advice    *advice.Notes

	// Self is the instance's report, with the fields that never change while it runs.
	Self operator.Instance
	// Reports has those of all instances.
	Reports *metadata.Rereader[operator.Instance]
	// Topology has the instance's groups, which Prepare stores.
	Topology *metadata.Topology

	GroupNamePrefix string
	InProcess       bool // the transport is a queue in this process
}

// Deployer acts for one instance, from its Start until its Stop. Its methods must be called one at a time.
type Deployer struct {
	cfg         Config
	program     groupdef.Program
	reported    bool
	reconciling reconciling
}

// New returns the Deployer of a bus that is starting. It does not use the storage.
func New(cfg Config) *Deployer {
	return &Deployer{
		cfg: cfg, program: ownProgram(cfg.Self, cfg.Consumer.Routes()),
		reconciling: reconciling{keyChecks: map[operator.SubscriptionID]keyCheck{}},
	}
}

// Program returns the instance's subscriptions, which the caller must not change. Any goroutine may call it.
func (d *Deployer) Program() groupdef.Program { return d.program }

// HasReported reports whether Prepare may have stored a report, which a Start that fails must then delete.
func (d *Deployer) HasReported() bool { return d.reported }
