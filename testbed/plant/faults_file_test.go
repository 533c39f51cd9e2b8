package plant

// fileFaults are about the files that typed functions take and return.
var fileFaults = []fault{
	{
		name: "the files of a result stay where they were made",
		file: "node/define.go",
		old:  `if files := refsIn(d.resultFiles, v); len(files) > 0 {`,
		new:  `if files := refsIn(d.resultFiles, v); len(files) > 1<<30 {`,
		test: check{folder: "node/nodetest", run: "^TestFilesTravelInValues$"},
		says: "without a node to fetch it",
	},
	{
		name: "any key opens a file",
		file: "node/pieces/serve.go",
		old:  "if s := x.shares[key]; s != nil {\n\t\tp, ok = s.pieces[h]\n\t}",
		new:  "for _, s := range x.shares {\n\t\tif one, has := s.pieces[h]; has {\n\t\t\tp, ok = one, true\n\t\t}\n\t}",
		test: check{folder: "node/pieces", run: "^TestOnlyTheKeyOpensAFile$"},
		says: "bytes came",
	},
	{
		name: "each caller fetches for itself",
		file: "node/pieces/fetch.go",
		old:  `other := x.activeFetches[id]`,
		new:  `other := x.activeFetches[store.Hash{}]`,
		test: check{folder: "node/pieces", run: "^TestOneFetchForManyCallers$"},
		says: "bytes were sent for",
	},
	{
		name: "a member that has ended ends the fetch",
		file: "node/pieces/fetch.go",
		old:  `			why[member] = err`,
		new: `			if err != nil {
				return err
			}`,
		test: check{folder: "node/pieces", run: "^TestAnotherMemberGoesOn$"},
		says: "unreachable",
	},
	{
		name: "a file that has changed is sent as it is now",
		file: "node/store/read.go",
		old:  `Hash(hash.Sum(nil)) != file.Pieces[i]`,
		new:  `len(hash.Sum(nil)) == 0`,
		test: check{folder: "node/store", run: "^TestOpenPlaceChecksThePiece$"},
		says: "<nil>",
	},
	{
		name: "a damaged piece is read",
		file: "node/store/verify.go",
		old:  `Hash(hash.Sum(nil)) == h && after == is`,
		new:  `after == is`,
		test: check{folder: "node/store", run: "^TestDamageIsNeverRead$"},
		says: "CopyTo writes",
	},
	{
		name: "a piece that was right once is taken for right",
		file: "node/store/verify.go",
		old:  `if err == nil && s.verifiedStamp(p) == is {`,
		new:  `if err == nil && s.verifiedStamp(p) != (stamp{}) {`,
		test: check{folder: "node/store", run: "^TestDamageIsNeverRead$"},
		says: "CopyTo writes",
	},
}

func init() { faults["file"] = fileFaults }
