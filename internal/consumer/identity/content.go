package identity

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Content returns what tells a message from others with its id. That is its body, except for the messages
// of isFromCAP and of javaKeys. Its digest is part of stored ids.
func Content(headers map[string]string, body []byte) []byte {
	if keys := javaKeys(headers); keys != "" {
		return append([]byte(strconv.Quote(keys)), body...)
	}
	if isFromCAP(headers) && copiedTo(headers, body) == "" {
		return canonicalJSON(body)
	}
	return body
}

// isFromCAP reports whether .NET CAP has published a message. Its ids are numbers made from the MAC address, the
// start time and a counter, so two processes on one host can issue the same ones. Its times are not in RFC 3339.
func isFromCAP(headers map[string]string) bool {
	id := headers[transport.HeaderID]
	if id == "" || strings.TrimLeft(id, "0123456789") != "" || IsForeign(headers) {
		return false
	}
	_, err := time.Parse(time.RFC3339, headers[transport.HeaderSentTime])
	return err != nil
}

// canonicalJSON removes what can differ when CAP serializes a body again for a resend: spaces, escapes
// and the order of members. It returns any other body unchanged.
func canonicalJSON(body []byte) []byte {
	if len(body) == 0 { // CAP's null
		return []byte("null")
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber()
	if !json.Valid(body) || decoder.Decode(&value) != nil {
		return body
	}
	canonical, err := json.Marshal(value)
	if err != nil {
		return body
	}
	return canonical
}

// IsImported reports whether an inbox row was copied from CAP's tables, whose bodies have passed through the
// handler's type. Only those rows have a derived id, which is a UUID of version 8.
func IsImported(rec *storage.Record) bool { return rec.ID[6]>>4 == 8 }

// KeepImported gives the copy of an imported row a derived id too.
func KeepImported(original, duplicate *storage.Record) {
	if IsImported(original) {
		duplicate.ID = ids.Derived(duplicate.ID.String())
	}
}

// javaKeys returns the keys of a foreign message whose id was made from RocketMQ's UNIQ_KEY, and otherwise "".
// Java keeps that property when a Message gets other keys and is sent again.
func javaKeys(headers map[string]string) string {
	if unique := headers["UNIQ_KEY"]; unique != "" && IsForeign(headers) && strings.Contains(headers[transport.HeaderID], "/"+unique+"/") {
		return headers["KEYS"]
	}
	return ""
}
