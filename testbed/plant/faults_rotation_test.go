package plant

var (
	rotationModel = check{folder: "gossip/identity", run: "TestRotationsConverge"}
	rotationRight = check{folder: "gossip/identity", run: "TestOnlyTheOperatorRotates"}
	rotationKeys  = check{folder: "gossip/identity", run: "TestMembersOpenWhatOthersSeal"}
	rotationHosts = check{folder: "gossip/host", run: "TestARotationCutsConnections"}
	rotationFiles = check{folder: "node/internal/datadir", run: "TestADataDirectoryHasTheSecret"}
	rotationNodes = check{folder: "node", run: "TestBothSidesOfAPartitionRotate"}
	rotationTexts = check{folder: "gossip/identity", run: "TestKeyringsSurviveTheirText|TestLettersSurviveTheirText"}
)

// rotationFaults are in what a new secret of a cluster depends on, and in the rules by which a node gets it.
var rotationFaults = []fault{
	{
		name: "after a partition one side's secret counts",
		file: "gossip/identity/keyring.go",
		old:  "\tcase 1:\n\t\treturn heads[0].secret",
		new:  "\tcase 1, 2:\n\t\treturn heads[0].secret",
		test: rotationModel,
		says: `the expelled node has the cluster's secret`,
	},
	{
		name: "an older secret is enough for any identity",
		file: "gossip/identity/keyring.go",
		old:  `listed := k.Listed(id)`,
		new:  `listed := true`,
		test: rotationModel,
		says: `the expelled node is a member as`,
	},
	{
		name: "an older secret is worth nothing",
		file: "gossip/identity/keyring.go",
		old:  `listed := k.Listed(id)`,
		new:  `listed := false`,
		test: rotationModel,
		says: `remaining nodes refuse each other`,
	},
	{
		name: "the next rotation forgets the expelled",
		file: "gossip/identity/keyring.go",
		old:  `r.expelled = append(r.expelled, h.expelled...)`,
		new:  `_ = h.expelled`,
		test: rotationModel,
		says: `the expelled node is a member as`,
	},
	{
		name: "any key rotates",
		file: "gossip/identity/keyring.go",
		old:  "\tcase ok && r.operator != o:",
		new:  "\tcase ok && r.operator != o && len(r.members) == 0:",
		test: rotationRight,
		says: `a forged rotation is adopted`,
	},
	{
		name: "a forged signature is believed",
		file: "gossip/identity/rotation.go",
		old:  `if !ed25519.Verify(r.operator[:]`,
		new:  `if false && !ed25519.Verify(r.operator[:]`,
		test: rotationRight,
		says: `is believed`,
	},
	{
		name: "every peer that asks gets the secret",
		file: "gossip/identity/letter.go",
		old:  `k.Differs(got) && k.Admit(from, got.Certificates, now) == nil`,
		new:  `k.Differs(got)`,
		test: rotationModel,
		says: `and gets the secret: true`,
	},
	{
		name: "a node seals with the new secret at once",
		file: "gossip/identity/turnover.go",
		old:  `if gone >= secretSpreadDelay {`,
		new:  `if gone >= 0 {`,
		test: rotationKeys,
		says: `they do not understand each other`,
	},
	{
		name: "an expelled peer keeps its connections",
		file: "gossip/host/rekey.go",
		old:  `!k.Ring.Listed(id) {`,
		new:  `id == "" {`,
		test: rotationHosts,
		says: `the connection with the expelled peer is open`,
	},
	{
		name: "a member that was off shows its old secret in vain",
		file: "gossip/host/admission.go",
		old:  `if err := ring.Admit(id, shown, a.now()); err != nil {`,
		new:  `if err := shown[0].Verify(ring.Cluster(), id, a.now()); err != nil {`,
		test: rotationHosts,
		says: `a member with the old secret is refused`,
	},
	{
		name: "a crash between two files leaves the old secret",
		file: "node/internal/datadir/secret.go",
		old:  `if !ring.Secret().Equal(s) {`,
		new:  `if false {`,
		test: rotationFiles,
		says: `an earlier release would find the old secret`,
	},
	{
		name: "members that met again keep their secrets",
		file: "node/internal/rotation/rotation.go",
		old:  `return k.Receive(from, got, time.Now())`,
		new:  `if len(k.Rotations()) > 0 && got.Keyring != nil && len(got.Keyring.Older()) == len(k.Older()) { return k, nil }; return k.Receive(from, got, time.Now())`,
		test: rotationNodes,
		says: `is in cluster`,
	},
	{
		name: "a rotation replaces only the last one",
		file: "gossip/identity/keyring.go",
		old:  `r.replaced = append(append(r.replaced, h.replaced...), h.id)`,
		new:  `r.replaced = append(r.replaced, h.id)`,
		test: rotationTexts,
		says: `a member that has only the first one changes the secret`,
	},
	{
		name: "the other side's older secrets are dropped",
		file: "gossip/identity/keyring.go",
		old:  `return k.mergedWith(theirs.heads, append([]cachedSecret{theirs.current}, theirs.olderSecrets...)), nil`,
		new:  `return k.mergedWith(theirs.heads, nil), nil`,
		test: rotationTexts,
		says: `does not get the older ones`,
	},
}
