// Package telemetry groups the helpers for metrics and traces. Metrics and spans are defined with the code
// that they measure.
package telemetry
