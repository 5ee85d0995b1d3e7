package upgrade

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
)

// testImport has one version finish the messages that the other has imported from .NET CAP.
// Repeating the import must not bring them back once their rows are gone.
func testImport(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	source := harness.NewDSN(t, "postgres")
	db := openStore(t, "postgres", source).DB()
	must(t, db.Exec("CREATE SCHEMA cap").Error)
	for _, table := range []string{"published", "received"} {
		must(t, db.Exec(`CREATE TABLE cap.`+table+` ("Id" bigserial, "Version" text DEFAULT 'v1', "Name" text DEFAULT 'plain.event',
			"Group" text DEFAULT 'plain.v1', "Content" text, "Retries" int DEFAULT 1, "Added" timestamp DEFAULT '2026-03-04 10:20:30',
			"ExpiresAt" timestamp, "StatusName" text)`).Error)
	}
	add := func(table, name, state string) {
		content := fmt.Sprintf(`{"Headers":{"cap-msg-id":%q,"cap-msg-name":"plain.event","cap-senttime":"03/04/2026 10:20:30"},"Value":{"Name":%[1]q}}`, name)
		must(t, db.Exec(`INSERT INTO cap.`+table+` ("Content", "StatusName") VALUES (?, ?)`, content, state).Error)
	}
	add("published", "unsent", "Scheduled")
	add("received", "retrying", "Failed")
	add("received", "handled", "Succeeded")
	add("published", "handled", "Scheduled") // the inbox must drop this duplicate
	command := service.Command{Op: "gocap", Args: []string{"import", "--db", d.cfg.DSN, "--from", source, "--zone", "UTC", "--subscription", "plain:plain.*"}}

	writer := launch(t, writerProgram, "writer", d.cfg)
	writer.send(command)
	stored := writer.do("histories").State
	reader := launch(t, readerProgram, "reader", d.cfg)
	wantReply(t, "histories", stored, reader)
	reader.do("start")
	events := []service.Event{{Name: "unsent"}, {Name: "retrying"}}
	wantOneEffectEach(t, events, d.drain(len(events)))

	must(t, d.db.Exec("DELETE FROM cap_published").Error) // as the collector would
	must(t, d.db.Exec("DELETE FROM cap_received").Error)
	add("received", "added later", "Scheduled")
	events = append(events, service.Event{Name: "added later"})
	reader.send(command)
	wantOneEffectEach(t, events, d.drain(len(events)))
	reader.stop()
}
