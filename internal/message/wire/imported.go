package wire

// What an import from .NET CAP leaves for consumers.
const (
	// ImportedMarks is the kind of the entries in storage.Metadata that exist while rows with
	// HeaderImportedMark do.
	ImportedMarks = "imported-marks"
	// HeaderImportedMark is on an inbox row that CAP had stored as succeeded. Its value is the row's
	// id, so that it does not apply to a message that has copied the headers.
	HeaderImportedMark = "cap-imported-mark"
)
