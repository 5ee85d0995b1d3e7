// Package browser tests the dashboard in Chromium. It is a module of its own, so that
// users do not download the browser driver.
package browser
