package storage

// Auditor is optional on a Storage.
type Auditor interface {
	// Risks returns what the last Check found in the database. It does no I/O.
	Risks() []Risk
}

// Risk is a setting or a state of the database that weakens a guarantee, or slows the bus.
type Risk struct {
	Kind RiskKind
	// Text gives the cause and the remedy. The bus logs a risk again whenever its text changes.
	Text string
	// Accepted means that the storage's configuration allows the risk, as with AllowLoss. It is logged at the level Info.
	Accepted bool
}

// String returns the text.
func (r Risk) String() string { return r.Text }

// RiskKind decides how a Risk is reported. All but RiskDefault are logged as warnings, and listed in Health.Notes.
type RiskKind uint8

const (
	// RiskGuarantee can do harm at any time.
	RiskGuarantee RiskKind = iota
	// RiskDurability is a setting that loses commits in a crash. Health.Settings lists it too.
	RiskDurability
	// RiskSlowness costs only speed.
	RiskSlowness
	// RiskSchema is a RiskGuarantee that the command line checks itself, because it matters before any instance runs.
	RiskSchema
	// RiskDefault is a usual default of the server that does harm only in rare cases. Only Health.Settings lists it.
	RiskDefault
)
