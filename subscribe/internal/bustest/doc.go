// Package bustest holds the tests of package subscribe that need a running bus. In package
// subscribe they would make its users download fx, which package cap imports.
package bustest
