// Package cli implements the gocap command on top of package operator.
//
// Code that only the command needs belongs in this group. It may import any public package, and every
// group except testkit. Its path must stay, because the upgrade tests import it from released commits.
package cli
