// Package contract describes the messages of a service as an AsyncAPI 3 file, and compares such files.
package contract

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/transport"
)

const (
	maxFile = 8 << 20
	format  = 1 // of gocap's part of the file

	actionSend    = "send"
	actionReceive = "receive"
	messageKey    = "body"
)

var errDamaged = errors.New("it has been changed by hand; restore it, or delete it and write it again")

// Contract lists the messages of one service.
type Contract struct {
	path, title string
	messages    []message
}

type message struct {
	action string

	Name     string           `json:"name,omitempty"` // of the Go type
	Topic    string           `json:"x-gocap-topic"`
	Naming   payload.Naming   `json:"x-gocap-codec,omitempty"`
	Envelope msgtype.Envelope `json:"x-gocap-envelope,omitempty"`
	Payload  *schema          `json:"payload"`
}

// document has one operation and one channel for each message, under the same key.
type document struct {
	AsyncAPI string `json:"asyncapi"`
	Info     struct {
		Title   string `json:"title"`
		Version string `json:"version"`
	} `json:"info"`
	Format     int                  `json:"x-gocap-format"`
	Channels   map[string]channel   `json:"channels"`
	Operations map[string]operation `json:"operations"`
}

type channel struct {
	Address  string             `json:"address,omitempty"`
	Messages map[string]message `json:"messages"`
}

type operation struct {
	Action  string            `json:"action"`
	Channel map[string]string `json:"channel"`
}

// Title returns the name of the service.
func (c *Contract) Title() string { return c.title }

// New returns the contract of a service that uses these types.
func New(title string, uses []msgtype.Use) *Contract {
	c := &Contract{title: cmp.Or(title, "service")}
	for _, use := range uses {
		m := message{action: actionReceive, Name: msgtype.Name(use.Type), Topic: use.Topic, Naming: payload.NamingOf(use.Codec), Envelope: use.Envelope, Payload: schemaOf(use)}
		if use.Sends {
			m.action = actionSend
		}
		c.messages = append(c.messages, m)
	}
	return c
}

var notInKey = regexp.MustCompile(`[^\w.-]`)

// Encode returns the file. It does not depend on the order of the messages, or on duplicates.
func (c *Contract) Encode() ([]byte, error) {
	distinct := map[string]message{}
	for _, m := range c.messages {
		text, err := json.Marshal(m)
		if err != nil {
			return nil, err
		}
		distinct[m.action+string(text)] = m
	}
	doc := document{AsyncAPI: "3.0.0", Format: format, Channels: map[string]channel{}, Operations: map[string]operation{}}
	doc.Info.Title = c.title
	doc.Info.Version = "1"
	for _, text := range slices.Sorted(maps.Keys(distinct)) {
		m := distinct[text]
		base := m.action + "." + notInKey.ReplaceAllString(m.Topic, "_")
		key := base
		for n := 2; doc.Operations[key].Action != ""; n++ {
			key = fmt.Sprint(base, "-", n)
		}
		ch := channel{Messages: map[string]message{messageKey: m}}
		if !strings.ContainsAny(m.Topic, "#?{}") && m.Envelope != msgtype.SagaResult { // AsyncAPI reserves these characters
			ch.Address = m.Topic
		}
		doc.Channels[key] = ch
		doc.Operations[key] = operation{m.action, map[string]string{"$ref": "#/channels/" + key}}
	}
	text, err := json.MarshalIndent(doc, "", "  ")
	if len(text) > maxFile*3/4 { // CRLF makes it larger
		return nil, errors.New("the contract would have over 6 MiB")
	}
	return append(text, '\n'), err
}

// Read reads a file that Encode has made.
func Read(path string) (*Contract, error) {
	f, err := os.Open(path) //nolint:gosec // the caller names the file
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	c, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s is not a contract that captest.Contract has written: %w", path, err)
	}
	c.path = path
	return c, nil
}

func parse(text []byte) (*Contract, error) {
	if len(text) > maxFile {
		return nil, errors.New("it has over 8 MiB")
	}
	text, err := jsonbody.Prepare(text)
	if err != nil {
		return nil, errors.New("it is UTF-16; save it as UTF-8")
	}
	var doc document
	err = json.Unmarshal(text, &doc)
	syntax, invalid := errors.AsType[*json.SyntaxError](err)
	switch {
	case invalid:
		return nil, fmt.Errorf("it is not valid JSON at byte %d", syntax.Offset)
	case doc.Format < format:
		return nil, errors.New("it has no x-gocap-format with an integer such as 1")
	case doc.Format > format:
		return nil, fmt.Errorf("its format %d needs a newer gocap", doc.Format)
	case err != nil, doc.Channels == nil, len(doc.Channels) != len(doc.Operations):
		return nil, errDamaged
	}
	c := &Contract{title: doc.Info.Title}
	for _, key := range slices.Sorted(maps.Keys(doc.Operations)) {
		m := doc.Channels[key].Messages[messageKey]
		m.action = doc.Operations[key].Action
		if m.action != actionSend && m.action != actionReceive || !m.Payload.valid() || transport.CheckPattern(m.Topic) != nil {
			return nil, fmt.Errorf("channel %.255q: %w", key, errDamaged)
		}
		c.messages = append(c.messages, m)
	}
	return c, nil
}
