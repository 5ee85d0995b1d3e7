package upgrade

import "testing"

// testScheduleOfTwoRolesRollout upgrades two roles with their own default groups that share a schedule, and rolls them
// back. The working tree must not take them for two services.
func testScheduleOfTwoRolesRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.Scheduled = true
	running := map[string]*instance{}
	for _, program := range []string{oldProgram, newProgram, oldProgram, newProgram} {
		for _, role := range []string{"web", "worker"} {
			cfg := d.cfg
			cfg.DefaultGroup = role
			next := start(t, program, role, cfg)
			if running[role] != nil {
				running[role].stop()
			}
			running[role] = next
		}
	}
	awaitEntries(t, d.metadata, entryCounts{"schedule-claim": 1})
}
