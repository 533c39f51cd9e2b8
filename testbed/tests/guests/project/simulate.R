cat(sum(seq_len(as.integer(commandArgs(TRUE)))), "\n", sep = "")
