package call

// Settings holds the settings of a component that its exported Config cannot gain.
// Exported types embed it under an unexported alias.
type Settings[T any] struct{ value T } //nolint:unused // see callSettings

func (s *Settings[T]) callSettings() *T { return &s.value } //nolint:unused // SettingsOf calls it through a generic interface

// SettingsOf returns the settings of a component. They must not change once it runs.
func SettingsOf[T any](c interface{ callSettings() *T }) *T { return c.callSettings() }
