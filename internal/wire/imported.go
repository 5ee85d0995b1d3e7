package wire

// What an import from .NET CAP leaves for consumers.
const (
	// ImportNotes is the kind of its entries in storage.Metadata.
	ImportNotes = "imported"
	// HeaderImportedMark is on an inbox row that CAP had stored as succeeded. Its value is the row's
	// id, so that it does not apply to a message that has copied the headers.
	HeaderImportedMark = "cap-imported-mark"
)
