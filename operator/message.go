package operator

import "time"

// Message is a stored message. The outbox has one per message, and the inbox one per
// message and subscription.
type Message struct {
	Service string `json:"service,omitempty"` // see Operator.Named

	ID         string `json:"id"`         // the row id, which the other calls take
	MessageID  string `json:"message_id"` // of the message; the same as ID in Published
	Box        string `json:"box"`        // published or received
	Version    string `json:"version"`
	Topic      string `json:"topic"`
	Group      string `json:"group,omitempty"`      // Received
	Subscriber string `json:"subscriber,omitempty"` // Received only; empty if no subscription matches
	Key        string `json:"key,omitempty"`        // the ordering key

	State     State  `json:"state"`
	Attempts  int    `json:"attempts"` // failed attempts so far
	Deaths    int    `json:"deaths"`   // crashes while it was in flight, since the last recorded outcome
	LastError string `json:"last_error,omitempty"`
	// Rejected means that it has failed permanently because no retry could help, as in FailedInfo.Rejected of package gocap.
	Rejected bool `json:"rejected,omitempty"`
	// Unroutable means that the last send of a published message found no subscriber.
	Unroutable bool `json:"unroutable,omitempty"`
	// Held means that the message has failed permanently, and later ones with its key wait for it.
	Held bool `json:"held,omitempty"`
	// GivenUp means that it has failed permanently because an operator has given it up.
	GivenUp bool `json:"given_up,omitempty"`
	// SubscriptionGone means that it has failed, and that a retry is refused with ErrSubscriptionGone. Only Read,
	// Failures and MarkSubscriptionGone set it.
	SubscriptionGone bool `json:"subscription_gone,omitempty"`
	// Erased means that it has no content any more, and cannot run again.
	Erased bool `json:"erased,omitempty"`
	// Compacted means that it was erased when it succeeded, because of Options.KeepOnlyIDsFor.
	Compacted bool `json:"compacted,omitempty"`
	// Expired means that it was skipped because of cap.WithLifetime. Its State is Succeeded.
	Expired bool `json:"expired,omitempty"`
	// Replaced means that subscribe.LatestOnly has skipped it for a later message. Its State is Succeeded.
	Replaced bool `json:"replaced,omitempty"`

	// Running means that its instance's last report lists an attempt. Only MarkRunning, Flow and WhyWaiting set it.
	Running bool `json:"running,omitempty"`

	// Times are by the database's clock.
	AddedAt     time.Time `json:"added_at"`
	FailedAt    time.Time `json:"failed_at,omitzero"`    // of the last attempt, if Retrying or Failed
	SucceededAt time.Time `json:"succeeded_at,omitzero"` // if Succeeded
	DueAt       time.Time `json:"due_at,omitzero"`       // zero: nothing more is due
	ExpiresAt   time.Time `json:"expires_at,omitzero"`   // zero: it does not expire

	Owned       bool `json:"owned"`        // an instance has it
	OwnerLiving bool `json:"owner_living"` // the owner's lease is valid; otherwise it will be taken over

	Bytes int64 `json:"bytes"` // of headers and body
	// Headers and Body are there when content was asked for.
	Headers      map[string]string `json:"headers,omitempty"`
	HeadersError string            `json:"headers_error,omitempty"`
	Body         []byte            `json:"body,omitempty"`
	// Edited means that an operator has replaced the body. It is set only with the content.
	Edited bool `json:"edited,omitempty"`
	// EncryptionKeyID is the id of the key if Body is encrypted. encryption.Cipher.Open decrypts it.
	EncryptionKeyID string `json:"encryption_key_id,omitempty"`
}

// Finished reports whether the message has succeeded, or has failed permanently and does not hold its key.
func (m *Message) Finished() bool { return m.State == Succeeded || m.State == Failed && !m.Held }

// withdrawn reports whether an operator has given up or erased the message, so that it is no failure to attend to.
func (m *Message) withdrawn() bool { return m.State == Failed && (m.GivenUp || m.Erased) }
