// Package telemetry tests capotel and caphealth with the OpenTelemetry SDK and a real
// Prometheus. It is a separate module, so that users do not download either.
package telemetry
