package transport

import "context"

type keptKey struct{}

// ContextWithKeptTopics tells Unbind which topics and patterns the group still has.
func ContextWithKeptTopics(ctx context.Context, topics []string) context.Context {
	return context.WithValue(ctx, keptKey{}, topics)
}

// KeptTopics returns the topics and patterns that the caller of Unbind still needs. If one binding can serve
// several topics, leave those that serve one of these.
func KeptTopics(ctx context.Context) []string {
	topics, _ := ctx.Value(keptKey{}).([]string)
	return topics
}
