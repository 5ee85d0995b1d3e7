package wire

// HeaderForPeer marks an inbox row that an instance of 0.12.0 has stored for a subscription of another instance.
// Its value is the row's id, which keeps it from applying to a copy of the headers.
const HeaderForPeer = "gocap-for-peer"
