package schedule

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// Only one definition of a name runs, so a second service with that name would stop the first one's schedule.
// A metadata entry therefore lists the services that have declared each name. It is not part of State, because
// it must be written before the instance has a lease, and because an older release drops the fields that it does not know.

// claimKind is that of the entries. It and the JSON form of claim are a stored format.
const claimKind = "schedule-claim"

// Service identifies the program that declares a schedule, across its releases.
type Service struct {
	Group   string `json:"group,omitempty"`   // its default group, if it has one
	Program string `json:"program,omitempty"` // the path of its package main
}

func (s Service) is(other Service) bool {
	if s.Group != "" && other.Group != "" {
		return s.Group == other.Group
	}
	return s.Program == other.Program
}

func (s Service) String() string {
	if s.Group != "" {
		return s.Group
	}
	return s.Program
}

// claim lists the services that share a schedule. Roles with different default groups count as several.
type claim struct {
	Holders []holder `json:"holders"`
}

// holder is a service with the definition that it has declared last.
type holder struct {
	Service

	Digest string    `json:"digest"`
	Since  time.Time `json:"since"`
}

// admits reports whether a service may declare a definition. One that is new to the schedule must declare it as another has.
func (c *claim) admits(s Service, digest string, state *State) bool {
	shares := func(h holder) bool { return h.is(s) || h.Digest == digest }
	return len(c.Holders) == 0 || slices.ContainsFunc(c.Holders, shares) || state.Find(digest) != nil
}

// add records a declaration, and reports whether it is new.
func (c *claim) add(s Service, digest string, now time.Time) bool {
	if slices.ContainsFunc(c.Holders, func(h holder) bool { return h.Service == s && h.Digest == digest }) {
		return false
	}
	c.Holders = slices.DeleteFunc(c.Holders, func(h holder) bool { return h.Service == s })
	c.Holders = append(c.Holders, holder{Service: s, Digest: digest, Since: now})
	return true
}

// Claims are the names that a starting instance is about to declare.
type Claims struct {
	Store        storage.Metadata
	Stored       Snapshot
	Service      Service
	Declarations []Declaration
}

// Check refuses a name that another service has, and writes nothing.
func (c Claims) Check(ctx context.Context) error {
	for _, d := range c.Declarations {
		if _, _, err := c.read(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// Take records the service as a holder of each name, and refuses a name that another service has. Of two services that start
// at once, one is refused.
func (c Claims) Take(ctx context.Context) error {
	for _, d := range c.Declarations {
		if err := c.take(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

func (c Claims) take(ctx context.Context, d Declaration) error {
	for {
		current, old, err := c.read(ctx, d)
		if err != nil || !current.add(c.Service, d.Digest, c.Stored.Now) {
			return err
		}
		value, err := json.Marshal(current)
		if err != nil {
			return err
		}
		swapped, err := c.Store.SwapEntry(ctx, storage.Entry{Kind: claimKind, Name: claimName(d), Value: value}, old)
		if err != nil {
			return fmt.Errorf("storage: record the service of schedule %s: %w", d.Name, err)
		}
		if swapped {
			return nil
		}
	}
}

// read returns the claim of a name and its stored form, unless it does not admit the service.
func (c Claims) read(ctx context.Context, d Declaration) (current claim, stored []byte, err error) {
	found, err := c.Store.FindEntries(ctx, claimKind, []string{claimName(d)})
	if err != nil {
		return current, nil, fmt.Errorf("storage: read the services of schedule %s: %w", d.Name, err)
	}
	if len(found) == 0 {
		return current, nil, nil
	}
	stored = found[0].Value
	if err := json.Unmarshal(stored, &current); err != nil {
		return current, nil, fmt.Errorf("metadata entry %s %q is damaged: %w", claimKind, found[0].Name, err)
	}
	row, _ := c.Stored.Row(Key{d.Version, d.Name}) // the scheduler reports a damaged one
	if row.Revision == 0 {
		// The schedule has expired, which frees its name. A recent holder may not have stored it yet.
		current.Holders = slices.DeleteFunc(current.Holders, func(h holder) bool { return c.Stored.Now.Sub(h.Since) > retention })
	}
	if !current.admits(c.Service, d.Digest, &row.State) {
		return current, nil, fmt.Errorf("schedule %s belongs to the service %s, which shares these tables and declares it differently, so only one of the two would run; "+
			"give it another Name, or first deploy it unchanged if it is the same schedule (docs/schedules.md#rollouts)", d.Name, current.Holders[0].Service)
	}
	return current, stored, nil
}

func claimName(d Declaration) string { return storage.ID(ids.Derived(d.Version, d.Name)).String() }
