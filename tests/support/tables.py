"""The backend's tables, in memory."""

from kvorum.base.tables import MemoryTable as MemoryTable
from kvorum.base.tables import MemoryTables as MemoryTables
