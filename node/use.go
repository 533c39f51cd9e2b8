package node

import (
	"slices"

	"github.com/filchsched/filch/node/control"
)

// holds records that a task of Activity.Jobs has devices. seen: the request may know more of the job than its name.
func holds(u *control.Use, t *control.ActiveTask, tenant string, seen bool) {
	for i := range u.Devices {
		if d := &u.Devices[i]; slices.Contains(t.Devices, d.Name) {
			if d.Job = t.Job; seen {
				d.Task, d.Tenant = t.Task, tenant
			}
		}
	}
}
