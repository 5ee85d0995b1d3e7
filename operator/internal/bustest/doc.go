// Package bustest holds the tests of package operator that need running buses. In package
// operator they would make its users download fx, which package cap imports.
package bustest
