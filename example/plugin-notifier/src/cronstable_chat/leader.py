"""Posts only a change of the leader and a loss of the quorum."""

from cronstable import api
from cronstable_chat.notifier import Chat


class LeaderChat(Chat):
    async def send(self, message: api.Message) -> None:
        if isinstance(message, api.LeaderChange | api.QuorumLoss):
            await super().send(message)
