package view

import "testing"

func TestOnlyEvidentLocksGetAPlaceholder(t *testing.T) {
	for name, want := range map[string]bool{
		"/p/lock": true, "/p/.lock": true, "/p/db.LCK": true, "/p/job-17.lock": true, "/p/lock.17": true, "/p/lock_api": true,
		"/p/.cargo-lock": true, "/p/run/app.pid": true, "/p/locks/17": true, "/p/.claims/a": true, "/p/mutex": true,
		"/p/locks": false, "/p/clock": false, "/p/block": false, "/p/package-lock.json": false, "/p/lock.png": false,
		"/p/.git/index.lock": false, "/p/17": false, "/p/claim-form.pdf": false, "/p/claims/17.json": false,
	} {
		if got := IsLockName(name); got != want {
			t.Errorf("IsLockName(%q) = %v", name, got)
		}
	}
}
