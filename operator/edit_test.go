package operator_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func TestEditsThatAreRefused(t *testing.T) {
	t.Parallel()
	type message = operator.Message
	zipped := func(text string) []byte {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		_, _ = w.Write([]byte(text))
		_ = w.Close()
		return b.Bytes()
	}
	inGzip := func(m *message) { m.Body = zipped("1") }
	for name, c := range map[string]struct {
		change func(*message)
		body   string
		want   error
	}{
		"valid":     {func(*message) {}, "2", nil},
		"text":      {func(m *message) { m.Body = []byte("<a>") }, "<b>", nil},
		"not JSON":  {func(*message) {}, "{", operator.ErrInvalid},
		"not UTF-8": {func(*message) {}, "\"\xfc\"", operator.ErrInvalid},
		"gzip":      {inGzip, string(zipped("2")), nil},
		"expanded":  {inGzip, "2", nil},
		"bad gzip":  {inGzip, string(zipped("{")), operator.ErrInvalid},
		"unchanged": {func(*message) {}, "1", operator.ErrInvalid},
		"too long":  {func(*message) {}, strings.Repeat("1", storage.MaxEditBytes), operator.ErrInvalid},
		"published": {func(m *message) { m.Box = "published" }, "2", operator.ErrNotEditable},
		"retrying":  {func(m *message) { m.State = operator.Retrying }, "2", nil},
		"scheduled": {func(m *message) { m.State = operator.Scheduled }, "2", operator.ErrNotFailed},
		"erased":    {func(m *message) { m.Erased = true }, "2", operator.ErrErased},
		"encrypted": {func(m *message) { m.EncryptionKeyID = "k1" }, "2", operator.ErrNotEditable},
		"chunked":   {func(m *message) { m.Bytes = 1 << 20 }, "2", operator.ErrNotEditable},
		"expired":   {func(m *message) { m.Headers = map[string]string{wire.HeaderExpires: "id 2001-01-01T00:00:00Z"} }, "2", operator.ErrExpired},
	} {
		m := &message{MessageID: "id", Box: "received", State: operator.Failed, Body: []byte("1")}
		c.change(m)
		if err := (operator.Edit{Digest: m.BodyDigest(), Body: []byte(c.body)}).Check(m); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
