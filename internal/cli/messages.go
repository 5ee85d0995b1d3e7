package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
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
		defer a.noteNoMatch(f, len(list))
		t := table{{"MESSAGE ID", "BOX", "STATE", "TOPIC", "GROUP", "ADDED", "FAILURES", "LAST ERROR"}}
		for _, m := range list {
			t.add(m.MessageID, m.Box, m.State.String(), m.Topic, m.Group, formatTime(m.AddedAt), strconv.Itoa(m.Attempts), shorten(m.LastError))
		}
		return a.print(nonNil(list), t)
	})
	return cmd
}

// fullMessage is the JSON form of a message with content. Body is base64, so a JSON
// body is repeated in a form that scripts can query.
type fullMessage struct {
	*operator.Message

	BodyJSON json.RawMessage `json:"body_json,omitempty"`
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
		Use: "show ID", Short: "Show a message's content and its state in each group", Args: cobra.ExactArgs(1),
		Long:              "Show a message's content and its state in each group. ID is the msg_id of the logs, or a row id.",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: a.withDatabase(func(ctx context.Context, db database, args []string) error {
			rows, err := db.find(ctx, args[0])
			if err != nil {
				return err
			}
			full := make([]fullMessage, len(rows))
			for i, row := range rows {
				if rows[i], err = db.Read(ctx, boxOf(row), row.ID); err != nil {
					return err
				}
				full[i] = withBodyJSON(rows[i])
			}
			if a.json {
				return a.printJSON(full)
			}
			for i, m := range rows {
				a.printState(m)
				if i+1 == len(rows) || !bytes.Equal(m.Body, rows[i+1].Body) || !maps.Equal(m.Headers, rows[i+1].Headers) {
					a.printContent(m) // once for the rows that share it
				}
			}
			return nil
		}),
	}
}

func (a *app) printState(m *operator.Message) {
	a.linef("Message %s (%s)", m.MessageID, m.Box)
	nonZero := func(n int) string { return strings.TrimPrefix(strconv.Itoa(n), "0") }
	for _, field := range [][2]string{
		{"State", m.State.String()},
		{"Topic", m.Topic},
		{"Group", m.Group},
		{"Subscriber", m.Subscriber},
		{"Key", m.Key},
		{"Version", m.Version},
		{"Row id", m.ID},
		{"Added", formatTime(m.AddedAt)},
		{"Due", formatTime(m.DueAt)},
		{"Expires", formatTime(m.ExpiresAt)},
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
