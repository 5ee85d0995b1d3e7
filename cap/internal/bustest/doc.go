// Package bustest tests encryption, replies and broadcasts on several instances in memory.
package bustest
