"""The codes and the words of refusals, which the features, the web and the commands share."""
