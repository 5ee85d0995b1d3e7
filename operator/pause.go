package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Pause is a group that is paused on all instances.
type Pause struct {
	Group  string    `json:"group"`
	Since  time.Time `json:"since"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason,omitempty"`
}

// PauseOptions are the options of Operator.Pause and Operator.PauseSubscription.
type PauseOptions struct {
	// Reason explains to other operators why the group is paused.
	Reason string
	// Force accepts a group that has no running instance and no recent message, such as
	// one that is about to be deployed. For a subscription, it also accepts instances that will ignore the pause.
	Force bool
}

// Pause stops a group on every instance and version, until Resume and across restarts.
// Instances notice within five seconds; Instance.Paused shows which have. Running
// handlers finish, and other messages wait in the inbox or the broker.
//
// The group is the full name, including Options.GroupNamePrefix. Result.Done is 0 if it
// was paused already. Pause can fail with ErrUnknownGroup.
func (o *Operator) Pause(ctx context.Context, group string, opts PauseOptions) (Result, error) {
	paused, err := o.isPaused(ctx, group, opts.Force)
	if err != nil || paused {
		return Result{}, err
	}
	p := o.newPause(group, opts)
	return o.changeGroup(ctx, ActionPause, withReason(fmt.Sprintf("group=%q", group), p.Reason), func() error { return o.pauses.Put(ctx, group, p, 0) })
}

func (o *Operator) newPause(group string, opts PauseOptions) Pause {
	return Pause{Group: group, Since: time.Now().UTC(), Actor: storage.CleanError(o.cfg.Actor), Reason: storage.CleanError(opts.Reason)}
}

// withReason completes the target of an audit entry.
func withReason(target, reason string) string {
	if reason == "" {
		return target
	}
	return fmt.Sprintf("%s reason=%q", target, reason)
}

// Resume ends a Pause, but not a Bus.Pause. Result.Done is 0 if the group was not paused.
func (o *Operator) Resume(ctx context.Context, group string) (Result, error) {
	paused, err := o.isPaused(ctx, group, false)
	if err != nil || !paused {
		return Result{}, err
	}
	return o.changeGroup(ctx, ActionResume, fmt.Sprintf("group=%q", group), func() error { return o.pauses.Delete(ctx, group) })
}

func (o *Operator) changeGroup(ctx context.Context, a Action, target string, change func() error) (Result, error) {
	return o.audited(ctx, a, target, func(r *Result, _ func()) error {
		if err := change(); err != nil {
			return err
		}
		r.Done = 1
		o.cfg.Wake()
		return nil
	})
}

// Pauses returns the paused groups, sorted by name.
func (o *Operator) Pauses(ctx context.Context) ([]Pause, error) {
	list, err := o.pauses.All(ctx)
	if err != nil {
		return nil, fmt.Errorf("operator: paused groups: %w", err)
	}
	slices.Reverse(list)
	return list, nil
}

// isPaused also checks the name, so that a misspelled one does not appear to work.
func (o *Operator) isPaused(ctx context.Context, group string, allowUnknown bool) (bool, error) {
	f := Filter{Box: Received, Group: group}
	if group == "" || len(group) > transport.MaxTopicBytes || f.Validate() != nil {
		return false, fmt.Errorf("operator: group %.60q: %w: a name has 1 to %d bytes of text", group, ErrInvalid, transport.MaxTopicBytes)
	}
	pauses, err := o.Pauses(ctx)
	paused := slices.ContainsFunc(pauses, func(p Pause) bool { return p.Group == group })
	if err != nil || paused || allowUnknown {
		return paused, err
	}
	stats, err := o.Stats(ctx)
	if err != nil {
		return false, err
	}
	var known []string
	for _, g := range stats.Groups {
		known = append(known, g.Name)
	}
	if slices.Contains(known, group) {
		return false, nil
	}
	recent, err := o.List(ctx, f, Page{Limit: 1})
	if err != nil || len(recent.Messages) > 0 {
		return false, err
	}
	return false, fmt.Errorf("operator: group %q: %w; active groups: %q", group, ErrUnknownGroup, known)
}
