package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

func (d doctor) checkSagas(ctx context.Context) (findings []finding, err error) {
	names, err := d.coordinatedSagas(ctx)
	if err != nil {
		return nil, err
	}
	for _, status := range []sagastate.Status{sagastate.NeedsAttention, sagastate.Running, sagastate.Compensating} {
		sagas, err := d.db.Sagas(ctx, operator.SagaFilter{Status: status, Limit: storage.MaxPage})
		if len(names) == 0 && mayBeMissingTable(err) { // a service without a coordinator need not have the table
			break
		}
		if err != nil {
			return findings, err
		}
		for _, s := range sagas {
			names = append(names, s.Name)
		}
		if status == sagastate.NeedsAttention && len(sagas) > 0 {
			findings = append(findings, problem("sagas need attention, such as "+sagas[0].Name+" "+sagas[0].ID,
				"See why with 'gocap saga causes' and 'gocap saga list --status attention', then retry or resolve them."))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		definitions, err := d.db.SagaDefinitions(ctx, name)
		if err != nil {
			return findings, err
		}
		findings = append(findings, checkDefinitions(name, definitions)...)
	}
	failed, err := d.checkSagaCommands(ctx)
	return append(findings, failed...), err
}

// coordinatorTopic matches sagastate.ReplyTopic, which can have a prefix.
var coordinatorTopic = regexp.MustCompile(`(?:^|\.)saga\.([^.]+)\.v\d+$`)

// coordinatedSagas returns the names of the sagas whose coordinators report their definitions.
func (d doctor) coordinatedSagas(ctx context.Context) (names []string, err error) {
	instances, err := d.db.Instances(ctx)
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if match := coordinatorTopic.FindStringSubmatch(s.Topic); match != nil && s.SagaDefinition != "" {
				names = append(names, match[1])
			}
		}
	}
	return names, err
}

func checkDefinitions(name string, definitions []operator.SagaDefinition) (findings []finding) {
	running := map[string][]string{} // identities by version
	for _, d := range definitions {
		if d.Running {
			version := sagastate.Version(d.Identity)
			running[version] = append(running[version], d.Identity)
		}
	}
	for _, d := range definitions {
		version := sagastate.Version(d.Identity)
		others, unserved := running[version], d.Unfinished && !d.Served
		switch {
		case unserved && len(others) > 0:
			findings = append(findings, problem(
				fmt.Sprintf("the definition of %s %s was changed without raising Version: unfinished sagas have %s, but the running coordinators have %s",
					name, version, d.Identity, strings.Join(others, " and ")),
				"Deploy the earlier definition under this Version, and the changed one under a higher Version."))
		case unserved:
			findings = append(findings, problem(fmt.Sprintf("unfinished sagas of %s %s have no running coordinator; their definition is %s", name, version, d.Identity),
				"Deploy the Coordinator of that definition."))
		case len(others) > 1 && others[0] == d.Identity:
			findings = append(findings, warning(fmt.Sprintf("coordinators of %s %s run different definitions: %s", name, version, strings.Join(others, " and ")),
				"Deploy the changed definition under a higher Version."))
		}
	}
	return findings
}

// sagaCommand is the part of a command's body that identifies it.
type sagaCommand struct {
	Saga        string       `json:"saga"`
	ID          string       `json:"id"`
	Run         string       `json:"run"`
	Step        string       `json:"step"`
	Op          sagastate.Op `json:"op"`
	ReplyTo     string       `json:"reply_to"` // a reply has the other fields too
	MustSucceed bool         `json:"must_succeed"`
}

// blocksSaga reports whether c is a command whose failure makes its saga need attention.
func (c sagaCommand) blocksSaga() bool {
	mustSucceed := c.Op == sagastate.Action && c.MustSucceed || c.Op == sagastate.Compensate || c.Op == sagastate.Confirm || c.Op == sagastate.Cancel
	return mustSucceed && !slices.Contains([]string{c.Saga, c.ID, c.Run, c.Step, c.ReplyTo}, "")
}

func (c sagaCommand) finding() finding {
	args := shellQuote(c.Saga) + " " + shellQuote(c.ID)
	if strings.HasPrefix(c.Saga, "-") || strings.HasPrefix(c.ID, "-") {
		args = "-- " + args
	}
	f := problem(fmt.Sprintf("the %s command of step %.100s has failed permanently for saga %.100s %.255q", c.Op, c.Step, c.Saga, c.ID),
		"Retrying the message does not help; it is deleted by itself once the saga is repaired. "+
			"Retry or resolve the saga on its coordinator's database, starting with: gocap saga show "+args)
	f.remedyService = "COORDINATOR" // a command does not say which service sent it
	return f
}

// checkSagaCommands looks for a participant's commands in one page of the newest failed messages.
func (d doctor) checkSagaCommands(ctx context.Context) (findings []finding, err error) {
	const maxFindings = 10
	failed := operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}
	listing, err := d.db.List(ctx, failed, operator.Page{Limit: storage.MaxPage, Content: true})
	if err != nil {
		return nil, err
	}
	listing.Messages = slices.DeleteFunc(listing.Messages, func(m *operator.Message) bool { return m.GivenUp })
	if slices.ContainsFunc(listing.Messages, isEncryptedCommand) {
		findings = append(findings, warning("encrypted saga commands have failed permanently, so their sagas may need attention",
			"On their coordinator's database, run: gocap saga causes"))
	}
	for _, m := range listing.Messages {
		var c sagaCommand
		if json.Unmarshal(m.Body, &c) != nil || !c.blocksSaga() || slices.Contains(findings, c.finding()) {
			continue
		}
		if len(findings) == maxFindings {
			return append(findings, problem("commands of more sagas have failed permanently", "On their coordinator's database, run: gocap saga causes")), nil
		}
		findings = append(findings, c.finding())
	}
	return findings, nil
}

// isEncryptedCommand goes by the name of the type that package saga publishes.
func isEncryptedCommand(m *operator.Message) bool {
	return m.EncryptionKeyID != "" && m.Headers[transport.HeaderType] == "command"
}
