package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func (a *app) listCommand() *cobra.Command {
	var f operator.Filter
	cmd := &cobra.Command{
		Use: "list", Short: "List messages, newest first", Args: cobra.NoArgs,
		Example: "  gocap list --state failed,retrying --group billing\n  gocap list --key order-17 --since 2h",
	}
	a.addFilterFlags(cmd, &f)
	limit := cmd.Flags().Int("limit", 50, "list at most this many")
	oldest := cmd.Flags().Bool("oldest", false, "list the oldest first")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		var list []*operator.Message
		for _, f := range perBox(f) {
			before := len(list)
			for m, err := range db.messages(ctx, f, operator.Page{Oldest: *oldest}) {
				if err != nil {
					return err
				}
				if list = append(list, m); len(list)-before > *limit {
					break
				}
			}
		}
		slices.SortStableFunc(list, func(x, y *operator.Message) int {
			if *oldest {
				return x.AddedAt.Compare(y.AddedAt)
			}
			return y.AddedAt.Compare(x.AddedAt)
		})
		if len(list) > *limit {
			list = list[:*limit]
			defer a.notef("More messages match; raise --limit, or use 'gocap export'.")
		}
		_ = db.MarkRunning(ctx, list...) // a user who may read only the messages still gets the list
		defer a.noteNoMatch(f, len(list))
		t := table{{"MESSAGE ID", "BOX", "STATE", "TOPIC", "KEY", "GROUP", "ADDED", "FAILURES", "LAST ERROR", "FAILED AT", "NOTE"}}
		for _, m := range list {
			t.add(m.MessageID, m.Box, m.State.String(), m.Topic, m.Key, m.Group, formatTime(m.AddedAt), strconv.Itoa(m.Attempts), shorten(m.LastError),
				formatTime(m.FailedAt), stateNote(m))
		}
		return a.print(nonNil(list), t.withoutEmpty("KEY", "FAILED AT", "NOTE"))
	})
	return cmd
}

// stateNote returns what the name of a message's state leaves out.
func stateNote(m *operator.Message) string {
	switch {
	case m.Running:
		return "running"
	case m.Held:
		return "held"
	case m.Expired:
		return "expired"
	case m.Replaced:
		return "replaced"
	case m.Compacted:
		return "id only"
	case m.Erased:
		return "erased"
	}
	return ""
}

// fullMessage is the JSON form of a message with content. Body is base64, so a JSON
// body is repeated in a form that scripts can query.
type fullMessage struct {
	*operator.Message

	BodyJSON     json.RawMessage       `json:"body_json,omitempty"`
	LastAttempts []operator.Attempt    `json:"last_attempts,omitempty"` // only in show
	Waiting      []operator.WaitReason `json:"waiting,omitempty"`       // only in show
	// PausedGroups are those that have not received the message because they are paused. Only show sets them, in its first row.
	PausedGroups []*operator.Delivery `json:"paused_groups,omitempty"`
}

func withBodyJSON(m *operator.Message) fullMessage {
	if utf8.Valid(m.Body) && json.Valid(m.Body) {
		return fullMessage{Message: m, BodyJSON: m.Body}
	}
	return fullMessage{Message: m}
}

func (a *app) exportCommand() *cobra.Command {
	var f operator.Filter
	cmd := &cobra.Command{
		Use: "export", Short: "Write messages with headers and bodies as JSON Lines", Args: cobra.NoArgs,
		Example: "  gocap export --state failed > failed.jsonl",
	}
	a.addFilterFlags(cmd, &f)
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		exported := 0
		for m, err := range db.messages(ctx, f, operator.Page{Limit: storage.MaxPage, Oldest: true, Content: true}) {
			if err == nil {
				err = a.printJSON(withBodyJSON(m))
			}
			if err != nil {
				return err
			}
			exported++
		}
		a.noteNoMatch(f, exported)
		return nil
	})
	return cmd
}

func (a *app) showCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show ID", Short: "Show a message's content, its state in each group, and why it waits", Args: cobra.ExactArgs(1),
		Long:              "Show a message's content, its state in each group, and why it waits. ID is the msg_id of the logs, or a row id.",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: a.withServices(func(ctx context.Context, s *services, args []string) error {
			parts, err := readEach(ctx, s, func(ctx context.Context, db database) ([]fullMessage, error) { return db.readAll(ctx, args[0]) })
			if err != nil {
				return err
			}
			rows := slices.Concat(parts...)
			if len(rows) == 0 {
				return notFound(args[0])
			}
			rows[0].PausedGroups = s.pausedGroups(ctx, rows[0].Message)
			if a.json {
				return a.printJSON(rows)
			}
			for i, m := range rows {
				a.printState(m.Message)
				a.printWaiting(m)
				a.printPausedGroups(m)
				a.printAttempts(m)
				if !m.Erased && (i+1 == len(rows) || !bytes.Equal(m.Body, rows[i+1].Body) || !maps.Equal(m.Headers, rows[i+1].Headers)) {
					a.printContent(m.Message) // once for the rows that share it
				}
			}
			return nil
		}),
	}
}

// readAll returns the rows of an id with their content, attempts and reasons for waiting.
func (db database) readAll(ctx context.Context, id string) ([]fullMessage, error) {
	rows, err := db.find(ctx, id)
	if err != nil {
		return nil, err
	}
	full := make([]fullMessage, len(rows))
	for i, row := range rows {
		if row, err = db.Read(ctx, boxOf(row), row.ID); err != nil {
			return nil, err
		}
		full[i] = withBodyJSON(row)
		if full[i].LastAttempts, err = db.Attempts(ctx, row); err != nil {
			return nil, err
		}
	}
	return full, db.addWaiting(ctx, full)
}

func (a *app) printAttempts(m fullMessage) {
	if len(m.LastAttempts) == 0 {
		return
	}
	a.linef("Last attempts, newest first")
	for _, at := range m.LastAttempts {
		if at.Instance == "" { // a crash
			a.linef("  %d. %s", at.Number, formatTime(at.Time))
		} else {
			a.linef("  %d. %s, %s, %s", at.Number, formatTime(at.Time), at.Duration.Round(100*time.Microsecond), at.Instance)
		}
		for line := range strings.Lines(cmp.Or(at.Error, "succeeded")) {
			a.linef("     %s", strings.TrimSuffix(line, "\n"))
		}
		if at.PanicAt != "" {
			a.linef("     panic at %s", at.PanicAt)
		}
	}
	a.linef("")
}

func (a *app) printState(m *operator.Message) {
	a.linef("Message %s (%s)", m.MessageID, m.Box)
	note := map[string]string{
		"held":    "held: later messages with its key wait until it is retried or given up",
		"id only": "it has no content, because the service sets Options.KeepOnlyIDsFor",
		"erased":  "erased: it has no content, and cannot run again",
	}[stateNote(m)]
	if m.Rejected {
		note = strings.TrimSpace(note + "\nrejected: its error has ruled out another attempt")
	}
	if m.Edited {
		note = "edited: an operator has replaced its body; see the audit log\n" + note
	}
	expires := formatTime(m.ExpiresAt)
	if m.Finished() && m.ExpiresAt.IsZero() {
		expires = "never"
	}
	for _, field := range [][2]string{
		{"Service", m.Service},
		{"State", m.State.String()},
		{"Note", note},
		{"Topic", m.Topic},
		{"Group", m.Group},
		{"Subscriber", m.Subscriber},
		{"Key", m.Key},
		{"Version", m.Version},
		{"Row id", m.ID},
		{"Added", formatTime(m.AddedAt)},
		{"Failed at", formatTime(m.FailedAt)},
		{"Due", formatTime(m.DueAt)},
		{"Expires", expires},
		{"Failures", nonZero(m.Attempts)},
		{"Crashes", nonZero(m.Deaths)},
		{"Last error", m.LastError},
		{"Warning", m.HeadersError},
	} {
		label := field[0]
		for line := range strings.Lines(field[1]) {
			a.linef("  %-11s %s", label, strings.TrimSuffix(line, "\n"))
			label = ""
		}
	}
	a.linef("")
}

// maxShownBody is the number of bytes of a body that show prints without --json.
const maxShownBody = 64 << 10

func (a *app) printContent(m *operator.Message) {
	a.linef("Headers")
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		a.linef("  %s: %s", name, m.Headers[name])
	}
	a.linef("Body (%s)", plural(len(m.Body), "byte"))
	if m.EncryptionKeyID != "" {
		a.linef("  encrypted with key %s", m.EncryptionKeyID)
		a.linef("")
		return
	}
	shown := m.Body[:min(len(m.Body), maxShownBody)]
	text := string(shown)
	var indented bytes.Buffer
	if !utf8.Valid(m.Body) || bytes.ContainsRune(m.Body, 0) {
		text = hex.Dump(shown)
	} else if json.Indent(&indented, shown, "", "  ") == nil && indented.Len() < 16*maxShownBody {
		text = indented.String()
	}
	for line := range strings.Lines(text) {
		a.linef("  %s", strings.TrimSuffix(line, "\n"))
	}
	if len(shown) < len(m.Body) {
		a.linef("  … (--json prints all of it)")
	}
	a.linef("")
}
