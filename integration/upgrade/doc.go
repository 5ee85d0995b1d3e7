// Package upgrade tests the working tree against the released commit: it opens data that
// the release has written, and runs both versions side by side. The tests need git, tar
// and the repository's history.
package upgrade
