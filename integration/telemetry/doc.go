// Package telemetry tests capotel and caphealth with the OpenTelemetry SDK and a real
// Prometheus.
package telemetry
