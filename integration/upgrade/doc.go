// Package upgrade tests the working tree against the released commits: it opens data that
// a release has written, and runs both versions side by side. The tests need git, tar
// and the repository's history.
package upgrade
