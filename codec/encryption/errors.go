package encryption

import "errors"

// Errors that callers can tell apart with errors.Is. They have the same effect on a received message
// whether they come from decrypting it or from its handler's Publish.
var (
	// ErrUnavailable wraps every error of a KeySource except the next two. The message waits, which
	// does not count as an attempt.
	ErrUnavailable = errors.New("the key source is unavailable")
	// ErrUnknownKey is returned by a KeySource that may get the key later. The attempt fails, and the
	// message is retried.
	ErrUnknownKey = errors.New("the key is unknown")
	// ErrKeyDestroyed is returned by a KeySource that will never have the key again. The message fails
	// permanently.
	ErrKeyDestroyed = errors.New("the key was destroyed")
	// ErrChanged means that authentication has failed. The message fails permanently.
	ErrChanged = errors.New("the body, its id or its tenant was changed after encryption, or two keys have the same id")
	// ErrPlaintext is the refusal of RefusePlaintext. The message fails permanently.
	ErrPlaintext = errors.New("the body is not encrypted; to handle it, deploy the mode encryption.Encrypt and retry the message")
)

// IsPermanent reports whether err is ErrKeyDestroyed, ErrChanged or ErrPlaintext.
func IsPermanent(err error) bool {
	return errors.Is(err, ErrKeyDestroyed) || errors.Is(err, ErrChanged) || errors.Is(err, ErrPlaintext)
}
